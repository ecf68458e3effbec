//! The public structs, enums and traits of a workspace, read after the expansion of all macros.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use syn::{Attribute, Fields, Item, ItemEnum, Member, TraitItem, Type, UseTree, Visibility};

/// The code that is generated from protobuf. All of it is public, but no `paths.rs` lists it.
const GENERATED: &str = "holdfast_api::generated::";

#[derive(Default)]
pub struct Definitions {
    all: Vec<Definition>,
    /// Each other name of a type, with the name that it stands for.
    aliases: Vec<(String, String)>,
}

struct Definition {
    /// The crate and the modules in which it is defined.
    module: String,
    name: String,
    /// The fields, the variants, or a trait's items that have no default.
    members: BTreeSet<String>,
    /// Whether a program may rely on having named all members.
    is_exhaustive: bool,
    variants: Vec<Definition>,
}

impl Definition {
    fn library(&self) -> &str {
        self.module.split("::").next().unwrap_or_default()
    }

    fn list_breaks(&self, later: &Definition) -> Vec<String> {
        let path = format!("{}::{}", self.module, self.name);
        let mut breaks = Vec::new();
        if self.is_exhaustive {
            let gained = later.members.difference(&self.members);
            breaks.extend(gained.map(|member| format!("`{path}` has gained `{member}`")));
            if breaks.is_empty() && !later.is_exhaustive {
                breaks.push(format!("`{path}` is no longer exhaustive"));
            }
        }

        for variant in &self.variants {
            match later
                .variants
                .iter()
                .find(|other| other.name == variant.name)
            {
                Some(other) => breaks.extend(variant.list_breaks(other)),
                None => breaks.push(format!("`{path}` has lost `{}`", variant.name)),
            }
        }
        breaks
    }
}

impl Definitions {
    /// Reads a directory with the expanded source of each library.
    pub fn read(directory: &Path) -> Result<Definitions> {
        let entries = directory.read_dir().with_context(|| {
            format!(
                "cannot read {}: after `cargo clean`, it is written again",
                directory.display()
            )
        })?;

        let mut definitions = Definitions::default();
        for entry in entries {
            let path = entry?.path();
            // `pin!` expands to unstable syntax.
            let source = fs::read_to_string(&path)?.replace("super let ", "let ");
            ensure!(
                !source.is_empty(),
                "rustc has not written {}",
                path.display()
            );

            let file = syn::parse_file(&source)
                .with_context(|| format!("cannot parse {}", path.display()))?;
            let library = path.file_stem().unwrap_or_default().display().to_string();
            definitions.add_items(&file.items, &library);
        }
        Ok(definitions)
    }

    /// Drops the types that a release's `paths.rs` does not import.
    pub fn retain_public(&mut self, public_paths: &str) {
        let mut public = BTreeSet::new();
        for import in public_paths.split(" use ").skip(1) {
            let mut words = import.split(|c: char| !c.is_alphanumeric() && c != '_');
            let library = words.next().unwrap_or_default();
            public.extend(words.map(|name| (library, name)));
        }

        self.all.retain(|definition| {
            definition.module.starts_with(GENERATED)
                || public.contains(&(definition.library(), &definition.name))
        });
    }

    /// Describes each member that a program would have to name in `later`.
    pub fn list_breaks(&self, later: &Definitions) -> Vec<String> {
        let mut breaks = Vec::new();
        for before in &self.all {
            match later.find_successor(before) {
                Some(after) => breaks.extend(before.list_breaks(after)),
                None => breaks.push(format!("`{}::{}` is gone", before.module, before.name)),
            }
        }
        breaks.sort();
        breaks
    }

    /// A type may have moved, or have left its name to an alias. Of several candidates, it is the
    /// nearest, and then the most similar.
    fn find_successor(&self, before: &Definition) -> Option<&Definition> {
        let aliases = self
            .aliases
            .iter()
            .filter(|(alias, _)| *alias == before.name);
        let names: Vec<_> = aliases
            .map(|(_, name)| name)
            .chain([&before.name])
            .collect();

        let candidates = self.all.iter().filter(|after| names.contains(&&after.name));
        candidates.min_by_key(|after| {
            let has_moved = after.module != before.module || after.name != before.name;
            let has_left_crate = after.library() != before.library();
            (
                has_moved,
                has_left_crate,
                (&after.members ^ &before.members).len(),
            )
        })
    }

    fn add_items(&mut self, items: &[Item], module: &str) {
        for item in items {
            match item {
                Item::Struct(item) if is_public(&item.vis) => self.all.push(Definition {
                    module: module.to_owned(),
                    name: item.ident.to_string(),
                    members: list_field_names(&item.fields),
                    is_exhaustive: is_exhaustive(&item.attrs)
                        && item.fields.iter().all(|field| is_public(&field.vis)),
                    variants: Vec::new(),
                }),
                Item::Enum(item) if is_public(&item.vis) => self.add_enum(item, module),
                Item::Trait(item) if is_public(&item.vis) => self.all.push(Definition {
                    module: module.to_owned(),
                    name: item.ident.to_string(),
                    members: item.items.iter().filter_map(name_if_required).collect(),
                    is_exhaustive: true,
                    variants: Vec::new(),
                }),
                Item::Type(item) if is_public(&item.vis) => {
                    if let Type::Path(target) = &*item.ty
                        && let Some(last) = target.path.segments.last()
                    {
                        self.aliases
                            .push((item.ident.to_string(), last.ident.to_string()));
                    }
                }
                Item::Use(item) if is_public(&item.vis) => self.add_renames(&item.tree),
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
        let variants: Vec<_> = item
            .variants
            .iter()
            .map(|variant| Definition {
                module: format!("{module}::{}", item.ident),
                name: variant.ident.to_string(),
                members: list_field_names(&variant.fields),
                is_exhaustive: is_exhaustive(&variant.attrs),
                variants: Vec::new(),
            })
            .collect();

        self.all.push(Definition {
            module: module.to_owned(),
            name: item.ident.to_string(),
            members: variants
                .iter()
                .map(|variant| variant.name.clone())
                .collect(),
            is_exhaustive: is_exhaustive(&item.attrs),
            variants,
        });
    }

    fn add_renames(&mut self, tree: &UseTree) {
        match tree {
            UseTree::Path(path) => self.add_renames(&path.tree),
            UseTree::Group(group) => group.items.iter().for_each(|tree| self.add_renames(tree)),
            UseTree::Rename(item) => self
                .aliases
                .push((item.rename.to_string(), item.ident.to_string())),
            _ => {}
        }
    }
}

fn is_exhaustive(attributes: &[Attribute]) -> bool {
    !attributes
        .iter()
        .any(|attribute| attribute.path().is_ident("non_exhaustive"))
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
