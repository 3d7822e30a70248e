//! Checks the structure of the source tree.
//!
//! * A module imports only what [`ENGINE`] and [`DAEMON`] allow, and only modules below it. Cargo checks what
//!   each crate may use.
//! * Neither files nor folders import each other in a circle.
//! * Files that are listed as pure have no input but their arguments.
//! * No two public types of a crate share a name.
//! * Paths and links in documents lead to files that exist.
//!
//! Unit tests and test files may import anything. `docs/internals/architecture.md` says what each module is for.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use syn::visit::{self, Visit};
use syn::{Attribute, Ident, Item, UseTree};

/// The modules of a crate, from the lowest to the highest, and what each may import: modules, or parts of them.
type Modules = &'static [(&'static str, &'static [&'static [&'static str]])];

/// The modules of `src/engine`.
const ENGINE: Modules = &[
    ("runtime", &[]),
    ("types", &[&["runtime"]]),
    ("counters", &[&["types"]]),
    ("node", &[&["counters", "runtime", "types"]]),
    ("consensus", &[&["counters", "node", "runtime", "types"]]),
    ("extension", &[&["runtime"]]),
    ("lock", &[REGISTERS]),
    ("kv", &[REGISTERS, &["lock::change"]]),
    ("queue", &[REGISTERS]),
    ("workflow", &[REGISTERS, &["kv", "queue"]]),
    ("backup", &[REGISTERS, &["kv", "lock", "queue", "workflow"]]),
    ("session", &[&["runtime"]]),
    ("hints", &[&["consensus", "kv", "lock", "node", "queue", "runtime", "types"]]),
];

/// For locks, queues and keys: registers, and of a node only the operations' types.
const REGISTERS: &[&str] = &[
    "consensus::Cluster",
    "consensus::register",
    "counters",
    "extension",
    "node::operation",
    "runtime",
    "types",
];

/// The modules of `src`. `lib.rs` hands on those of the engine and the client under their own names.
const DAEMON: Modules = &[
    ("security", &[&["client"]]),
    ("config", &[&["client", "security", "types"]]),
    ("telemetry", &[&["client", "config", "runtime::AUDIT", "runtime::Moment", "types"]]),
    ("redis", &[&["config", "node", "runtime", "security", "types"]]),
    (
        "grpc",
        &[
            SERVICES,
            CLUSTER_STATE,
            &[
                "backup",
                "client::FINAL_HEADER",
                "client::RECOVERY_HEADER",
                "client::REPEAT_HEADER",
                "client::from_proto",
                "client::item_error",
                "client::reason",
                "client::recovery_id",
                "client::text",
                "config::NodeAddress",
                "config::Secret",
                "consensus::register::RegisterError",
                "consensus::register::leases::Recovering",
                "proto",
                "security",
                "session",
            ],
        ],
    ),
    (
        "console",
        &[SERVICES, CLUSTER_STATE, &["consensus::Cluster", "consensus::connections::NodeLink", "security"]],
    ),
    (
        "server",
        &[
            SERVICES,
            &["client", "config", "consensus", "console", "grpc", "hints", "node", "redis", "security"],
        ],
    ),
    (
        "cli",
        &[&[
            "client",
            "config",
            "grpc::LIVENESS",
            "grpc::READINESS",
            "proto",
            "queue::settings::table",
            "runtime",
            "security",
            "server",
            "telemetry",
            "types",
        ]],
    ),
];

/// For everything that offers or shows the services.
const SERVICES: &[&str] = &["kv", "lock", "queue", "runtime", "telemetry", "types", "workflow"];

/// The state of the cluster, for operators.
const CLUSTER_STATE: &[&str] = &[
    "consensus::ClusterEvent",
    "consensus::ClusterInventory",
    "consensus::ClusterStatus",
    "consensus::DaemonFacts",
    "consensus::EventKind",
    "consensus::Figures",
    "consensus::JoinProgress",
    "consensus::KnownDaemon",
    "consensus::LevelStatus",
    "consensus::MemberState",
    "consensus::NodeConnection",
    "consensus::NodeStatus",
    "consensus::Observer",
    "consensus::Pace",
    "consensus::Readiness",
    "consensus::Serving",
    "consensus::Tolerance",
    "consensus::BootstrapError",
    "consensus::UpgradeError",
    "consensus::ResizeError",
    "consensus::NodeChange",
    "consensus::LowerError",
    "consensus::RecoveryError",
    "consensus::RecoveryLoss",
    "consensus::RecoveryPlan",
    "consensus::RecoveryState",
];

/// Files that are pure: no input but their arguments.
const PURE: &[&str] = &[
    "engine/types/",
    "engine/counters.rs",
    "engine/node/persistence.rs",
    "engine/node/stopwatch.rs",
    "engine/consensus/ages.rs",
    "engine/consensus/members/change.rs",
    "engine/consensus/members/evidence.rs",
    "engine/consensus/members/invariants.rs",
    "engine/consensus/members/lease_limits.rs",
    "engine/consensus/members/lineage.rs",
    "engine/consensus/members/list.rs",
    "engine/consensus/members/list_state.rs",
    "engine/consensus/members/note.rs",
    "engine/consensus/members/past_locations.rs",
    "engine/consensus/members/resize.rs",
    "engine/consensus/members/witnesses.rs",
    "engine/consensus/register/agreement.rs",
    "engine/consensus/register/proposer/",
    "engine/consensus/register/turn_gate.rs",
    "engine/consensus/status.rs",
    "engine/lock/calls.rs",
    "engine/lock/change.rs",
    "engine/lock/rules.rs",
    "engine/lock/value.rs",
    "engine/queue/item/change.rs",
    "engine/queue/item/put.rs",
    "engine/queue/item/rules.rs",
    "engine/workflow/schedule/cron.rs",
    "engine/workflow/schedule/advice.rs",
    "engine/queue/settings/change.rs",
    "engine/queue/settings/value.rs",
    "engine/workflow/chore/value.rs",
    "engine/workflow/effects/kind.rs",
    "engine/workflow/effects/plan.rs",
    "engine/queue/calls/group_follow_up.rs",
    "engine/queue/heads/advance.rs",
    "engine/queue/waiting/audits.rs",
    "engine/queue/delivery/findings.rs",
    "engine/queue/group/value.rs",
    "engine/queue/limiter/own_share.rs",
    "engine/queue/limiter/shares.rs",
    "engine/queue/limiter/value.rs",
    "engine/workflow/schedule/timing.rs",
    "engine/workflow/schedule/value.rs",
    "engine/queue/item/value.rs",
    "engine/queue/waiting/own_items.rs",
    "engine/kv/change.rs",
    "engine/kv/rules.rs",
    "engine/kv/value.rs",
    "engine/node/keyspace.rs",
    "engine/node/operation.rs",
    "engine/session.rs",
    "server/findings.rs",
    "server/settings.rs",
    "console/health.rs",
    "console/pages/",
    "security/tls.rs",
    "security/access/",
];

/// What a pure file has none of. A `HashMap` is iterated over in another order each time.
const IMPURE: &[&str] = &["HashMap", "HashSet", "futures", "Clock", "Entropy", "Spawn", "Runtime"];

/// Names that several public types may have.
const SHARED_NAMES: &[&str] = &["Error", "Settings"];

/// The folders in `src` that are crates of their own. All other files are the daemon's.
const CRATES: [&str; 5] = ["command/", "engine/", "runtime/", "sim/", "tools/"];

/// Where paths in documents start.
const PATH_STARTS: &[&str] = &["clients/", "src/", "docs/", "tests/", "proto/", "deploy/", ".ci/"];

/// A source file without its tests.
struct Source {
    /// From `src/` on.
    file: String,
    /// Its module, as a path from the root of its crate.
    module: Vec<String>,
    /// Imports and other paths, as paths from the root of its crate, and re-exports (`pub use`).
    imports: BTreeSet<String>,
    re_exports: BTreeSet<String>,
    /// All identifiers.
    names: BTreeSet<String>,
    /// Public types.
    types: Vec<String>,
    has_async: bool,
}

impl Source {
    fn parse(file: &str, text: &str) -> Self {
        let inside = CRATES.iter().find_map(|folder| file.strip_prefix(folder)).unwrap_or(file);
        let mut module: Vec<String> = inside.trim_end_matches(".rs").split('/').map(str::to_owned).collect();
        module.pop_if(|last| matches!(last.as_str(), "mod" | "lib" | "main"));
        let mut source = Self {
            file: file.to_owned(),
            module,
            imports: BTreeSet::new(),
            re_exports: BTreeSet::new(),
            names: BTreeSet::new(),
            types: Vec::new(),
            has_async: false,
        };
        source.visit_file(&syn::parse_file(text).unwrap_or_else(|error| panic!("src/{file}: {error}")));
        source
    }

    /// A path from the root of the crate, if it leads to something of this crate.
    fn inside(&self, path: &[String]) -> Option<String> {
        let mut module = self.module.clone();
        let mut rest = path;
        match path.first()?.as_str() {
            "crate" => (module, rest) = (Vec::new(), &path[1..]),
            "self" => rest = &path[1..],
            "super" => {
                while rest.first().is_some_and(|segment| segment == "super") {
                    module.pop();
                    rest = &rest[1..];
                }
            }
            _ => return None,
        }
        module.extend_from_slice(rest);
        Some(module.join("::"))
    }

    fn add_use(&mut self, tree: &UseTree, start: &[String], is_public: bool) {
        let with = |name: &Ident| [start, &[name.to_string()]].concat();
        let path = match tree {
            UseTree::Path(path) => return self.add_use(&path.tree, &with(&path.ident), is_public),
            UseTree::Group(group) => {
                return group.items.iter().for_each(|item| self.add_use(item, start, is_public));
            }
            UseTree::Name(name) if name.ident == "self" => start.to_vec(),
            UseTree::Name(name) => with(&name.ident),
            UseTree::Rename(name) => with(&name.ident),
            UseTree::Glob(_) => start.to_vec(),
        };
        self.names.extend(path.iter().cloned());
        let own = || [&self.module[..], &path[..]].concat().join("::");
        if is_public {
            let target = self.inside(&path).unwrap_or_else(own);
            self.re_exports.insert(target);
        } else if let Some(target) = self.inside(&path) {
            self.imports.insert(target);
        }
    }
}

fn is_for_tests(attributes: &[Attribute]) -> bool {
    attributes.iter().any(|attribute| {
        attribute.path().is_ident("cfg")
            && attribute.parse_args::<syn::Path>().is_ok_and(|condition| condition.is_ident("test"))
    })
}

impl<'ast> Visit<'ast> for Source {
    fn visit_item(&mut self, item: &'ast Item) {
        let is_public = |visibility: &syn::Visibility| matches!(visibility, syn::Visibility::Public(_));
        let (attributes, public_type) = match item {
            Item::Mod(item) => (&item.attrs, None),
            Item::Struct(item) => (&item.attrs, is_public(&item.vis).then_some(&item.ident)),
            Item::Enum(item) => (&item.attrs, is_public(&item.vis).then_some(&item.ident)),
            Item::Trait(item) => (&item.attrs, is_public(&item.vis).then_some(&item.ident)),
            Item::Type(item) => (&item.attrs, is_public(&item.vis).then_some(&item.ident)),
            Item::Use(item) => {
                if !is_for_tests(&item.attrs) {
                    self.add_use(&item.tree, &[], is_public(&item.vis));
                }
                return;
            }
            _ => return visit::visit_item(self, item),
        };
        if !is_for_tests(attributes) {
            self.types.extend(public_type.map(Ident::to_string));
            visit::visit_item(self, item);
        }
    }

    fn visit_path(&mut self, path: &'ast syn::Path) {
        let segments: Vec<String> = path.segments.iter().map(|segment| segment.ident.to_string()).collect();
        self.imports.extend(self.inside(&segments).filter(|_| segments.len() > 1));
        visit::visit_path(self, path);
    }

    fn visit_ident(&mut self, name: &'ast Ident) {
        self.names.insert(name.to_string());
    }

    fn visit_signature(&mut self, signature: &'ast syn::Signature) {
        self.has_async |= signature.asyncness.is_some();
        visit::visit_signature(self, signature);
    }

    fn visit_expr_async(&mut self, block: &'ast syn::ExprAsync) {
        self.has_async = true;
        visit::visit_expr_async(self, block);
    }
}

/// Whether a path is `start`, or leads to something in it.
fn is_in(path: &str, start: &str) -> bool {
    path.strip_prefix(start).is_some_and(|rest| rest.is_empty() || rest.starts_with("::"))
}

fn forbidden_imports(source: &Source, modules: Modules) -> Vec<String> {
    let Some(own) = source.module.first() else { return Vec::new() };
    let Some((_, allowed)) = modules.iter().find(|(module, _)| module == own) else {
        return vec![format!(
            "src/{}: add the module {own} to the tables in tests/repository/tidy.rs",
            source.file
        )];
    };
    let is_forbidden = |path: &&String| {
        !is_in(path, own) && !allowed.iter().copied().flatten().any(|allowed| is_in(path, allowed))
    };
    let forbidden = source.imports.iter().filter(is_forbidden);
    forbidden.map(|path| format!("src/{} imports crate::{path}", source.file)).collect()
}

/// The files that each file imports. An import of a name that a `mod.rs` re-exports is an import of the
/// file that defines it.
fn imported_files(sources: &[Source]) -> BTreeMap<&str, BTreeSet<&str>> {
    let files: BTreeMap<String, &str> =
        sources.iter().map(|source| (source.module.join("::"), source.file.as_str())).collect();
    let re_exports: BTreeMap<String, &String> = sources
        .iter()
        .flat_map(|source| source.re_exports.iter().map(|target| (source.module.join("::"), target)))
        .filter_map(|(module, target)| Some((format!("{module}::{}", target.rsplit("::").next()?), target)))
        .collect();
    let file_of = |path: &String| {
        let mut path = path.clone();
        // A name may be re-exported more than once.
        for _ in 0..4 {
            let Some((name, target)) = re_exports.iter().find(|(name, _)| is_in(&path, name)) else { break };
            path = format!("{target}{}", &path[name.len()..]);
        }
        loop {
            if let Some(file) = files.get(&path) {
                return Some(*file);
            }
            path.truncate(path.rfind("::")?);
        }
    };
    sources
        .iter()
        .map(|source| (source.file.as_str(), source.imports.iter().filter_map(file_of).collect()))
        .collect()
}

/// The entry of the innermost folder around both files that has `file` in it: the file itself, or a folder.
fn entry_beside<'a>(file: &'a str, other: &str) -> &'a str {
    let mut folders = file.match_indices('/').map(|(at, _)| &file[..=at]);
    folders.find(|folder| !other.starts_with(folder)).unwrap_or(file)
}

/// Entries of a folder that import each other, directly or through others. A folder imports what any file
/// in it does, so files in a circle always show here, as themselves or as their folders.
fn import_circles(sources: &[Source]) -> Vec<String> {
    let mut imports: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
    for (file, others) in imported_files(sources) {
        for other in others {
            imports.entry(entry_beside(file, other)).or_default().insert(entry_beside(other, file));
            imports.entry(entry_beside(other, file)).or_default();
        }
    }
    let reached: BTreeMap<&str, BTreeSet<&str>> =
        imports.keys().map(|file| (*file, reachable(&imports, file))).collect();
    let in_circle = reached.iter().filter(|(file, found)| found.contains(*file));
    let circles: BTreeSet<Vec<&str>> = in_circle
        .map(|(file, found)| found.iter().filter(|other| reached[**other].contains(file)).copied().collect())
        .collect();
    circles.iter().map(|circle| format!("import each other: {}", circle.join(", "))).collect()
}

/// All entries that `start` imports, directly or through others.
fn reachable<'a>(imports: &BTreeMap<&'a str, BTreeSet<&'a str>>, start: &'a str) -> BTreeSet<&'a str> {
    let mut found = BTreeSet::new();
    let mut open = vec![start];
    while let Some(file) = open.pop() {
        open.extend(imports[file].iter().filter(|next| **next != file && found.insert(**next)));
    }
    found
}

fn shared_names(sources: &[Source]) -> Vec<String> {
    let mut homes: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for source in sources {
        for name in source.types.iter().filter(|name| !SHARED_NAMES.contains(&name.as_str())) {
            homes.entry(name).or_default().push(&source.file);
        }
    }
    let shared = homes.into_iter().filter(|(_, files)| files.len() > 1);
    shared.map(|(name, files)| format!("{name} is a public type in {}", files.join(" and "))).collect()
}

/// Paths in backticks and relative targets of links that `exists` does not find.
fn missing_paths(document: &str, text: &str, exists: &dyn Fn(&Path) -> bool) -> Vec<String> {
    let folder = Path::new(document).parent().expect("a document is a file");
    let quoted = text.split('`').skip(1).step_by(2).flat_map(str::split_whitespace);
    let quoted = quoted.filter(|span| PATH_STARTS.iter().any(|start| span.starts_with(start)));
    // Of a pattern, what stands before it.
    let plain = |span: &str| span.split_once('*').map_or(span, |(start, _)| start).to_owned();
    let quoted = quoted.map(|span| plain(span.trim_end_matches([',', ';', ':', ')', '.', '\'', '"'])).into());
    let links = text.split("](").skip(1).filter_map(|rest| rest.split(')').next());
    let links = links.filter(|link| !link.contains("://") && !link.starts_with('#') && !link.contains(' '));
    let links = links.map(|link| folder.join(link.split('#').next().unwrap_or_default()));
    let missing = quoted.chain(links).filter(|path| !exists(path));
    missing.map(|path| format!("{document} names {}, which is not there", path.display())).collect()
}

// ---------------------------------------------------------------------------------------------------------------------
// The tree

fn top() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

pub fn files_under(folder: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(folder).unwrap_or_else(|error| panic!("{}: {error}", folder.display()));
    let mut files = Vec::new();
    for entry in entries.map(|entry| entry.expect("an entry of a folder can be read").path()) {
        if entry.is_dir() { files.extend(files_under(&entry)) } else { files.push(entry) }
    }
    files.sort();
    files
}

/// The files of one of [`CRATES`], or for `None` those of the daemon, without test files.
fn sources_of(folder: Option<&str>) -> Vec<Source> {
    let root = top().join("src");
    let is_test =
        |file: &str| file.ends_with("_tests.rs") || file.ends_with("/tests.rs") || file.contains("/tests/");
    let files = files_under(&root).into_iter().filter_map(|path| {
        let file = path.strip_prefix(&root).expect("it was found there").to_str().expect("a plain name");
        let is_inside = CRATES.into_iter().find(|folder| file.starts_with(folder)) == folder;
        (file.ends_with(".rs") && is_inside && !is_test(file))
            .then(|| Source::parse(file, &fs::read_to_string(&path).expect("sources are text")))
    });
    files.collect()
}

/// The files of the engine and those of the daemon.
fn sources() -> (Vec<Source>, Vec<Source>) {
    (sources_of(Some("engine/")), sources_of(None))
}

pub fn assert_none(complaints: &[String]) {
    assert!(complaints.is_empty(), "\n{}", complaints.join("\n"));
}

#[test]
fn modules_import_only_what_they_may() {
    let (engine, daemon) = sources();
    let engine = engine.iter().flat_map(|source| forbidden_imports(source, ENGINE));
    let daemon = daemon.iter().flat_map(|source| forbidden_imports(source, DAEMON));
    assert_none(&engine.chain(daemon).collect::<Vec<_>>());
}

#[test]
fn no_import_points_up() {
    for modules in [ENGINE, DAEMON] {
        for (place, (module, allowed)) in modules.iter().enumerate() {
            for import in allowed.iter().copied().flatten() {
                let import = import.split("::").next().unwrap_or_default();
                let is_above = modules[place..].iter().any(|(higher, _)| *higher == import);
                assert!(!is_above, "{module} may import {import}, which is not below it");
            }
        }
    }
}

#[test]
fn files_and_folders_do_not_import_each_other() {
    let crates = CRATES.map(Some).into_iter().chain([None]);
    assert_none(&crates.flat_map(|folder| import_circles(&sources_of(folder))).collect::<Vec<_>>());
}

#[test]
fn public_types_have_names_of_their_own() {
    let (engine, daemon) = sources();
    assert_none(&shared_names(&[engine, daemon].into_iter().flatten().collect::<Vec<_>>()));
}

#[test]
fn pure_files_have_no_input() {
    let (engine, daemon) = sources();
    let sources: Vec<Source> = engine.into_iter().chain(daemon).collect();
    for pure in PURE {
        let mut files = sources.iter().filter(|source| source.file.starts_with(pure)).peekable();
        assert!(files.peek().is_some(), "no file is, or is under, src/{pure}");
        for source in files {
            let impure = IMPURE.iter().find(|name| source.names.contains(**name));
            assert_eq!((impure, source.has_async), (None, false), "src/{} is pure", source.file);
        }
    }
}

#[test]
fn consensus_names_no_kind_of_register() {
    let in_consensus = sources().0.into_iter().filter(|source| source.file.starts_with("engine/consensus/"));
    for source in in_consensus {
        let kind = source.names.iter().find(|name| name.starts_with("KIND_") && *name != "KIND_MEMBERS");
        assert_eq!(kind, None, "src/{}: ask the kind's Sweep, or types/kind.rs", source.file);
    }
}

#[test]
fn no_todo_is_left_in_the_source() {
    for path in files_under(&top().join("src")) {
        let text = fs::read_to_string(&path).expect("sources are text");
        let left = ["TODO", "FIXME", "XXX"].iter().find(|word| text.contains(**word));
        assert_eq!(left, None, "{}", path.display());
    }
}

#[test]
fn paths_in_documents_exist() {
    let mut documents = vec![top().join("README.md")];
    documents.extend(["benches/README.md", "deploy/README.md"].map(|name| top().join(name)));
    documents.extend(
        files_under(&top().join("docs")).into_iter().filter(|path| path.extension() == Some("md".as_ref())),
    );
    let missing = documents.iter().flat_map(|path| {
        let name = path.strip_prefix(top()).expect("it was found there").to_str().expect("a plain name");
        let text = fs::read_to_string(path).expect("documents are text");
        missing_paths(name, &text, &|path| top().join(path).exists())
    });
    assert_none(&missing.collect::<Vec<_>>());
}

// ---------------------------------------------------------------------------------------------------------------------
// The checks can fail

/// `tests/run` checks the same for the Rust tests.
#[test]
fn every_script_belongs_to_a_tier() {
    let tiers = fs::read_to_string(top().join("tests/steps.toml")).unwrap();
    for entry in fs::read_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/scripts")).unwrap() {
        let entry = entry.unwrap();
        let script = format!("tests/scripts/{}", entry.file_name().to_string_lossy());
        assert!(
            entry.path().is_dir() || tiers.contains(&script),
            "no step of tests/steps.toml runs {script}"
        );
    }
}

#[test]
fn forbidden_imports_are_found() {
    for (file, text, forbidden) in [
        ("engine/lock/locks.rs", "use crate::queue::Queues;", Some("crate::queue::Queues")),
        ("engine/lock/locks.rs", "use super::super::queue;", Some("crate::queue")),
        (
            "engine/lock/hold.rs",
            "fn f() { crate::consensus::driver::drive() }",
            Some("crate::consensus::driver"),
        ),
        (
            "engine/lock/hold.rs",
            "use crate::{types, node::{batch::Batcher, operation}};",
            Some("node::batch"),
        ),
        ("engine/queue/calls/put.rs", "use crate::kv::Keys;", Some("crate::kv::Keys")),
        ("engine/queue/calls/put.rs", "use crate::workflow::Workflows;", Some("crate::workflow")),
        ("nowhere/new.rs", "", Some("tests/repository/tidy.rs")),
        ("engine/lock/hold.rs", "use crate::consensus::Cluster; use super::LockError;", None),
        ("engine/lock/hold.rs", "#[cfg(test)]\nmod tests { use crate::queue; }", None),
        ("engine/lock/hold.rs", "//! Like [`crate::queue`].\nconst A: &str = \"crate::queue\";", None),
    ] {
        let found = forbidden_imports(&Source::parse(file, text), ENGINE);
        match forbidden {
            Some(forbidden) => assert!(found.len() == 1 && found[0].contains(forbidden), "{text}: {found:?}"),
            None => assert_eq!(found, [""; 0], "{text}"),
        }
    }
}

#[test]
fn import_circles_are_found() {
    let circles = |c: &str| {
        let files =
            [("a/mod.rs", "mod b; mod c; pub use b::B;"), ("a/b.rs", "use super::c::C;"), ("a/c.rs", c)];
        import_circles(&files.map(|(file, text)| Source::parse(file, text))).len()
    };
    assert_eq!([circles(""), circles("use super::b;"), circles("fn f() { super::B::new() }")], [0, 1, 1]);
}

#[test]
fn folders_that_import_each_other_are_found() {
    let circles = |last: &str| {
        let files = [
            ("a/b/one.rs", "use crate::a::c::two::C;"),
            ("a/b/two.rs", ""),
            ("a/c/two.rs", ""),
            ("a/d.rs", "use super::b::two::B;"),
            ("a/c/one.rs", last),
        ];
        import_circles(&files.map(|(file, text)| Source::parse(file, text)))
    };
    assert_eq!(circles("use super::two::C;"), [""; 0]);
    assert_eq!(circles("use crate::a::b::two::B;"), ["import each other: a/b/, a/c/"]);
    assert_eq!(circles("use crate::a::d::D;"), ["import each other: a/b/, a/c/, a/d.rs"]);
}

#[test]
fn missing_paths_in_documents_are_found() {
    let exists = |path: &Path| ["src/a.rs", "docs/b.md"].iter().any(|known| path == Path::new(known));
    let check = |text: &str| missing_paths("docs/x.md", text, &exists).len();
    assert_eq!(check("See `src/a.rs`, [b](b.md#c), [s](https://example.org/src/) and `x/y`."), 0);
    assert_eq!(
        [check("See `src/gone.rs`."), check("Run `tests/gone --fast`."), check("See [it](gone.md).")],
        [1; 3]
    );
}
