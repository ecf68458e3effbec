//! The public structs, enums and traits of a workspace, as its source defines them.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use anyhow::{Context, Result};
use syn::{
    Attribute, Field, Fields, GenericArgument, Item, ItemEnum, Member, PathArguments, TraitItem,
    Type, Visibility,
};
use toml::Table;
use xshell::Shell;

/// The crate whose code is generated from protobuf.
pub const API: &str = "holdfast_api";

#[derive(Default)]
pub struct Definitions(Vec<Definition>);

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// A struct or a variant that another crate can build by naming all its fields.
    Constructible,
    Trait,
    Other,
}

/// A member that a program would now have to name.
pub struct Addition<'a> {
    pub path: &'a str,
    pub kind: Kind,
    pub member: &'a str,
}

struct Definition {
    /// The crate, any inline modules, and the name. A type keeps it when it moves to another file,
    /// so two types may have the same.
    path: String,
    kind: Kind,
    /// The fields, or a trait's items that have no default.
    members: BTreeSet<String>,
    /// The paths of the types in its fields or variants. Imports are not resolved, because
    /// generated code has none.
    contents: Vec<String>,
}

impl Definitions {
    /// Reads the source of each crate in `[workspace.dependencies]`.
    pub fn read_workspace(sh: &Shell) -> Result<Definitions> {
        let manifest: Table = sh.read_file("Cargo.toml")?.parse()?;
        let dependencies = manifest["workspace"]["dependencies"]
            .as_table()
            .context("Cargo.toml has no dependencies")?;

        let mut definitions = Definitions::default();
        for (name, dependency) in dependencies {
            if let Some(folder) = dependency.get("path").and_then(toml::Value::as_str) {
                let source = sh.current_dir().join(folder).join("src");
                definitions.read_source(&source, &name.replace('-', "_"))?;
            }
        }
        Ok(definitions)
    }

    /// Adds the messages in the output of the API's build script, which has a file for each package.
    pub fn read_generated(&mut self, directory: &Path) -> Result<()> {
        for entry in directory
            .read_dir()
            .context("cannot find the API's generated code")?
        {
            let entry = entry?;
            let name = entry.file_name().display().to_string();

            if let Some(package) = name.strip_prefix("holdfast.") {
                let module = package.trim_end_matches(".rs").replace('.', "::");
                self.read_source(&entry.path(), &format!("{API}::{module}"))?;
            }
        }
        Ok(())
    }

    /// Drops the types that a release's `paths.rs` does not import.
    pub fn retain_public(&mut self, public_paths: &str) {
        let mut public = BTreeSet::new();
        for import in public_paths.split(" use ").skip(1) {
            let mut words = import.split(|c: char| !c.is_alphanumeric() && c != '_');
            let library = words.next();
            public.extend(words.map(|name| (library, Some(name))));
        }

        self.0.retain(|Definition { path, .. }| {
            let mut segments = path.split("::");
            let library = segments.next();
            let name = segments.find(|segment| segment.starts_with(char::is_uppercase));
            public.contains(&(library, name))
        });
    }

    /// The paths of the roots, and of all types that they contain at any depth.
    pub fn collect_contents(&self, is_root: fn(&str) -> bool) -> BTreeSet<&str> {
        let paths = self.0.iter().map(|definition| definition.path.as_str());
        let mut pending: Vec<&str> = paths.filter(|path| is_root(path)).collect();

        let mut found = BTreeSet::new();
        while let Some(path) = pending.pop() {
            if found.insert(path) {
                let contents = self.find(path).flat_map(|definition| &definition.contents);
                pending.extend(contents.map(String::as_str));
            }
        }
        found
    }

    /// Lists what `later` adds to the traits, and to the constructible structs and variants.
    pub fn list_additions<'a>(&'a self, later: &'a Definitions) -> Vec<Addition<'a>> {
        let mut additions = Vec::new();
        for before in self.0.iter().filter(|before| before.kind != Kind::Other) {
            // Of several types with its path, the most similar one is this type.
            let after = later
                .find(&before.path)
                .min_by_key(|after| (&after.members ^ &before.members).len());
            let Some(after) = after else { continue };

            for member in after.members.difference(&before.members) {
                additions.push(Addition {
                    path: &before.path,
                    kind: before.kind,
                    member,
                });
            }
        }
        additions
    }

    fn find(&self, path: &str) -> impl Iterator<Item = &Definition> {
        self.0
            .iter()
            .filter(move |definition| definition.path == path)
    }

    /// Reads a file, or all files below a directory.
    fn read_source(&mut self, path: &Path, module: &str) -> Result<()> {
        if path.is_dir() {
            for entry in path.read_dir()? {
                self.read_source(&entry?.path(), module)?;
            }
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            let file = syn::parse_file(&fs::read_to_string(path)?)
                .with_context(|| format!("cannot parse {}", path.display()))?;
            self.add_items(&file.items, module);
        }
        Ok(())
    }

    fn add_items(&mut self, items: &[Item], module: &str) {
        for item in items {
            match item {
                Item::Struct(item) if is_public(&item.vis) => {
                    let has_public_fields = item.fields.iter().all(|field| is_public(&field.vis));
                    self.0.push(Definition {
                        path: format!("{module}::{}", item.ident),
                        kind: if has_public_fields {
                            classify_by_attributes(&item.attrs)
                        } else {
                            Kind::Other
                        },
                        members: list_field_names(&item.fields),
                        contents: list_field_types(item.fields.iter(), module),
                    });
                }
                Item::Enum(item) if is_public(&item.vis) => self.add_enum(item, module),
                Item::Trait(item) if is_public(&item.vis) => self.0.push(Definition {
                    path: format!("{module}::{}", item.ident),
                    kind: Kind::Trait,
                    members: item.items.iter().filter_map(name_if_required).collect(),
                    contents: Vec::new(),
                }),
                Item::Mod(item) => {
                    if let Some((_, items)) = &item.content {
                        self.add_items(items, &format!("{module}::{}", item.ident));
                    }
                }
                _ => {}
            }
        }
    }

    fn add_enum(&mut self, item: &ItemEnum, module: &str) {
        let path = format!("{module}::{}", item.ident);
        for variant in &item.variants {
            self.0.push(Definition {
                path: format!("{path}::{}", variant.ident),
                kind: classify_by_attributes(&variant.attrs),
                members: list_field_names(&variant.fields),
                contents: Vec::new(),
            });
        }

        let fields = item.variants.iter().flat_map(|variant| &variant.fields);
        self.0.push(Definition {
            path,
            kind: Kind::Other,
            members: BTreeSet::new(),
            contents: list_field_types(fields, module),
        });
    }
}

fn classify_by_attributes(attributes: &[Attribute]) -> Kind {
    let is_non_exhaustive = attributes
        .iter()
        .any(|attribute| attribute.path().is_ident("non_exhaustive"));
    if is_non_exhaustive {
        Kind::Other
    } else {
        Kind::Constructible
    }
}

fn name_if_required(item: &TraitItem) -> Option<String> {
    match item {
        TraitItem::Const(item) if item.default.is_none() => Some(item.ident.to_string()),
        TraitItem::Fn(item) if item.default.is_none() => Some(item.sig.ident.to_string()),
        TraitItem::Type(item) if item.default.is_none() => Some(item.ident.to_string()),
        _ => None,
    }
}

fn list_field_names(fields: &Fields) -> BTreeSet<String> {
    let names = fields.members().map(|member| match member {
        Member::Named(name) => name.to_string(),
        Member::Unnamed(position) => position.index.to_string(),
    });
    names.collect()
}

fn is_public(visibility: &Visibility) -> bool {
    matches!(visibility, Visibility::Public(_))
}

/// The paths of the fields' types and of their type arguments, resolved from `module`.
fn list_field_types<'a>(fields: impl Iterator<Item = &'a Field>, module: &str) -> Vec<String> {
    let mut pending: Vec<&Type> = fields.map(|field| &field.ty).collect();
    let mut paths = Vec::new();

    while let Some(next) = pending.pop() {
        let Type::Path(named) = next else { continue };
        let mut path: Vec<String> = module.split("::").map(str::to_owned).collect();

        for segment in &named.path.segments {
            if segment.ident == "super" {
                path.pop();
            } else {
                path.push(segment.ident.to_string());
            }

            if let PathArguments::AngleBracketed(arguments) = &segment.arguments {
                pending.extend(arguments.args.iter().filter_map(|argument| match argument {
                    GenericArgument::Type(inner) => Some(inner),
                    _ => None,
                }));
            }
        }
        paths.push(path.join("::"));
    }
    paths
}
