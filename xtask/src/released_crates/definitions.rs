//! The public structs and enums of a workspace, as its source defines them.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use anyhow::{Context, Result};
use syn::{Field, GenericArgument, Item, PathArguments, Type, Visibility};
use toml::Table;
use xshell::Shell;

/// The crate whose code is generated from protobuf.
pub const API: &str = "holdfast_api";

#[derive(Default)]
pub struct Definitions(Vec<Definition>);

struct Definition {
    /// The crate, any inline modules, and the name. A type keeps it when it moves to another file,
    /// so two types may have the same.
    path: String,
    /// Whether it is a struct that another crate can build by naming all fields.
    is_constructible: bool,
    fields: BTreeSet<String>,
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
            public.contains(&(path.split("::").next(), path.rsplit("::").next()))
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

    /// Each field that `later` adds to a constructible struct, after that struct's path.
    pub fn list_added_fields<'a>(&'a self, later: &'a Definitions) -> Vec<(&'a str, &'a str)> {
        let mut added = Vec::new();
        for before in self.0.iter().filter(|before| before.is_constructible) {
            // Of several types with its path, the most similar one is this struct.
            let after = later
                .find(&before.path)
                .min_by_key(|after| (&after.fields ^ &before.fields).len());

            let fields = after
                .into_iter()
                .flat_map(|after| after.fields.difference(&before.fields));
            added.extend(fields.map(|field| (before.path.as_str(), field.as_str())));
        }
        added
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
                    let is_exhaustive = !item
                        .attrs
                        .iter()
                        .any(|attribute| attribute.path().is_ident("non_exhaustive"));
                    let names = item.fields.iter().enumerate().map(|(index, field)| {
                        field
                            .ident
                            .as_ref()
                            .map_or_else(|| index.to_string(), ToString::to_string)
                    });

                    self.0.push(Definition {
                        path: format!("{module}::{}", item.ident),
                        is_constructible: is_exhaustive
                            && item.fields.iter().all(|field| is_public(&field.vis)),
                        fields: names.collect(),
                        contents: list_field_types(item.fields.iter(), module),
                    });
                }
                Item::Enum(item) if is_public(&item.vis) => {
                    let fields = item.variants.iter().flat_map(|variant| &variant.fields);
                    self.0.push(Definition {
                        path: format!("{module}::{}", item.ident),
                        is_constructible: false,
                        fields: BTreeSet::new(),
                        contents: list_field_types(fields, module),
                    });
                }
                Item::Mod(item) => {
                    if let Some((_, items)) = &item.content {
                        self.add_items(items, &format!("{module}::{}", item.ident));
                    }
                }
                _ => {}
            }
        }
    }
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
