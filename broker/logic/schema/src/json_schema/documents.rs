//! Finds the target of a `$ref` in a document and its references. A URI is only a name here.

use std::collections::BTreeMap;
use std::rc::Rc;

use crate::{Error, Json, Parsed, REFERENCES_MAX, Reference};

/// Maximum work for one schema with its references. One unit is about one byte that is read or kept.
const BYTES_MAX: usize = 32 << 20;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Draft {
    Four,
    SixOrSeven,
    /// 2019-09 or 2020-12.
    Later,
    /// `$schema` is missing or unknown. This is draft 7, but the keywords of the other drafts work too.
    Unnamed,
}

/// A value in one of the documents. Document 0 is the schema itself.
#[derive(Clone, Copy)]
pub(super) struct Location<'a> {
    pub(super) document: usize,
    pub(super) value: &'a Json,
}

#[derive(Default)]
pub(super) struct Documents<'a> {
    roots: Vec<(&'a Json, Draft)>,
    /// The target of a URI in one document: a part with an `$id` or an anchor, or a reference.
    names: BTreeMap<(usize, String), Location<'a>>,
    /// The first target of a URI in any document.
    shared_names: BTreeMap<String, Location<'a>>,
    /// The base URI of each object that has a `$ref`.
    bases: BTreeMap<*const Json, Rc<str>>,
    /// The members of the objects that a JSON pointer has passed.
    members: BTreeMap<*const Json, BTreeMap<&'a str, &'a Json>>,
    pub(super) bytes: usize,
}

pub(super) const REF_KEYWORDS: [&str; 3] = ["$ref", "$dynamicRef", "$recursiveRef"];

impl<'a> Documents<'a> {
    pub(super) fn new(root: &'a Json, references: &'a [Reference]) -> Result<Self, Error> {
        let mut documents = Self::default();
        let mut found = vec![(root, references, String::new())];
        let mut numbers = BTreeMap::new();
        while let Some((root, references, name)) = found.get(documents.roots.len()).cloned() {
            let document = documents.roots.len();
            documents.roots.push((root, draft(root)));
            let location = Location { document, value: root };
            let base = documents.index(location, &name.as_str().into())?;
            documents.name(document, name, location)?;

            for Reference { name, schema } in references {
                let Parsed::Json(schema) = &schema.0 else {
                    return Err(Error(format!("the reference {name} is not a JSON Schema")));
                };
                let name = split(name).0;
                let number = *numbers.entry(&raw const schema.document).or_insert_with(|| {
                    found.push((&schema.document, &schema.references, join(&base, name)));
                    found.len() - 1
                });
                if number > REFERENCES_MAX {
                    return Err(Error(format!("the schema refers to more than {REFERENCES_MAX} schemas")));
                }
                for uri in [join(&base, name), join("", name)] {
                    documents.name(document, uri, Location { document: number, value: &schema.document })?;
                }
            }
        }
        Ok(documents)
    }

    pub(super) fn draft(&self, location: Location<'a>) -> Draft {
        self.roots[location.document].1
    }

    pub(super) fn spend(&mut self, bytes: usize) -> Result<(), Error> {
        self.bytes += bytes;
        if self.bytes > BYTES_MAX {
            Err(Error("the schema and its references are too large".to_owned()))
        } else {
            Ok(())
        }
    }

    /// The target of a `$ref` in the object at `from`.
    pub(super) fn resolve(&mut self, from: Location<'a>, target: &str) -> Result<Option<Location<'a>>, Error> {
        let base = self.bases.get(&std::ptr::from_ref(from.value)).map_or_else(Rc::default, Rc::clone);
        self.spend(base.len() + target.len())?;
        let (address, fragment) = split(target);
        let fragment = percent_decoded(fragment);

        // Many schemas have an `$id` that is not meant as a base URI, so the unresolved address is tried too.
        let root = Location { value: self.roots[from.document].0, ..from };
        let as_written = if address.is_empty() { Some(root) } else { self.named(from.document, join("", address)) };
        let uri = join(&base, address);
        for start in [self.named(from.document, uri.clone()), as_written].into_iter().flatten() {
            let found = if fragment.is_empty() || fragment.starts_with('/') {
                self.follow(start, &fragment)
            } else {
                let anchor = |uri: &str| self.names.get(&(start.document, format!("{uri}#{fragment}"))).copied();
                anchor(&uri).or_else(|| anchor(""))
            };
            if found.is_some() {
                return Ok(found);
            }
        }
        Ok(None)
    }

    fn named(&self, document: usize, uri: String) -> Option<Location<'a>> {
        let shared = self.shared_names.get(&uri);
        self.names.get(&(document, uri)).or(shared).copied()
    }

    fn follow(&mut self, start: Location<'a>, pointer: &str) -> Option<Location<'a>> {
        let mut value = start.value;
        for step in pointer.split('/').skip(1) {
            value = if let Json::Object(members) = value {
                let by_name = || members.iter().map(|(name, member)| (name.as_str(), member)).collect();
                let members = self.members.entry(value).or_insert_with(by_name);
                members.get(step.replace("~1", "/").replace("~0", "~").as_str())?
            } else {
                value.as_array()?.get(step.parse::<usize>().ok()?)?
            };
        }
        Some(Location { value, ..start })
    }

    fn name(&mut self, document: usize, uri: String, location: Location<'a>) -> Result<(), Error> {
        self.spend(2 * uri.len() + 128)?;
        self.shared_names.entry(uri.clone()).or_insert(location);
        self.names.entry((document, uri)).or_insert(location);
        Ok(())
    }

    /// Notes the names and base URIs at and below `location`. Returns its own base URI.
    fn index(&mut self, location: Location<'a>, base: &Rc<str>) -> Result<Rc<str>, Error> {
        self.spend(16)?;
        let text = |keyword| location.value.get(keyword).and_then(Json::as_str);
        let id = text(if self.draft(location) == Draft::Four { "id" } else { "$id" });
        let (address, fragment) = split(id.unwrap_or_default());
        let own: Rc<str> = if address.is_empty() { Rc::clone(base) } else { join(base, address).into() };
        if !address.is_empty() {
            self.name(location.document, own.to_string(), location)?;
        }
        // Before 2019-09, an `$id` beside a `$ref` has no effect. At the root, its authors mean it as the document's address.
        let is_root = std::ptr::eq(location.value, self.roots[location.document].0);
        let is_ignored = self.draft(location) != Draft::Later && text("$ref").is_some() && !is_root;
        let base = if is_ignored { Rc::clone(base) } else { own };
        for anchor in [Some(fragment), text("$anchor"), text("$dynamicAnchor")].into_iter().flatten() {
            if !anchor.is_empty() && !anchor.starts_with('/') {
                self.name(location.document, format!("{base}#{anchor}"), location)?;
                self.name(location.document, format!("#{anchor}"), location)?;
            }
        }
        if REF_KEYWORDS.into_iter().any(|keyword| text(keyword).is_some()) {
            self.bases.insert(location.value, Rc::clone(&base));
        }

        let members = location.value.as_object().unwrap_or_default().iter().map(|(_, member)| member);
        for value in members.chain(location.value.as_array().unwrap_or_default()) {
            self.index(Location { value, ..location }, &base)?;
        }
        Ok(base)
    }
}

fn draft(root: &Json) -> Draft {
    let uri = root.get("$schema").and_then(Json::as_str).unwrap_or_default();
    let names = [
        ("/draft-04/", Draft::Four),
        ("/draft-06/", Draft::SixOrSeven),
        ("/draft-07/", Draft::SixOrSeven),
        ("/draft/20", Draft::Later),
    ];
    names.into_iter().find(|(name, _)| uri.contains(name)).map_or(Draft::Unnamed, |(_, draft)| draft)
}

/// The address and the fragment of a URI.
fn split(uri: &str) -> (&str, &str) {
    uri.split_once('#').unwrap_or((uri, ""))
}

/// Resolves a relative address, as in section 5.2 of RFC 3986.
fn join(base: &str, address: &str) -> String {
    if address.is_empty() {
        return base.to_owned();
    }
    if address.split('/').next().is_some_and(|first| first.contains(':')) {
        return address.to_owned();
    }
    let host_start = base.find("://").map(|at| at + 3);
    let path_start = host_start.map_or(0, |start| base[start..].find('/').map_or(base.len(), |at| start + at));
    let (host, path) = base.split_at(path_start);
    let mut steps: Vec<&str> = if address.starts_with('/') { Vec::new() } else { path.split('/').collect() };
    steps.pop();
    for step in address.split('/') {
        match step {
            "." => {}
            ".." if steps.last().is_some_and(|last| !["", ".."].contains(last)) => _ = steps.pop(),
            _ => steps.push(step),
        }
    }
    let path = steps.join("/");
    format!("{host}{}{path}", if host.is_empty() || path.starts_with('/') { "" } else { "/" })
}

fn percent_decoded(text: &str) -> String {
    percent_encoding::percent_decode_str(text).decode_utf8_lossy().into_owned()
}
