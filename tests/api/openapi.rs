//! The OpenAPI description has exactly the routes, methods and fields of the server.
//!
//! Not here: whether real responses match it, which `tests/openapi/responses.py` checks.

use std::collections::BTreeSet;

use tempfile::TempDir;
use yaml_rust2::{Yaml, YamlLoader};

use crate::api::past::fresh;
use crate::support::Server;
use crate::support::users::enable_auth;

const DESCRIPTION: &str = include_str!("../../docs/reference/openapi.yaml");

const METHODS: [&str; 4] = ["GET", "PUT", "POST", "DELETE"];

/// A field that the parser knows, and that no write accepts.
const NEVER_ACCEPTED: &str = "stale";

#[test]
fn description_is_served_without_credentials_or_page() {
    let dir = TempDir::new().unwrap();
    let server = Server::start_with(dir.path(), &["-c", "0", "-s", "0", "--no-ui"]);
    enable_auth(&server);
    assert_eq!(server.get("/v1/keys/a").status, 401);

    let reply = server.get("/v1/openapi.yaml");
    assert_eq!(reply.status, 200);
    assert_eq!(reply.header("content-type"), "application/yaml");
    assert!(reply.body == DESCRIPTION, "the served file differs from that of the repository");
}

#[test]
fn every_route_is_described() {
    let paths = Description::load().paths();
    let counted = etcd_server::api::routes().filter(|route| route.starts_with('/'));
    let counted = counted.filter(|route| *route != "/v3" && !route.contains("pb."));
    let routers = [
        include_str!("../../src/server/api/v1/mod.rs"),
        include_str!("../../src/server/api/v1/admin.rs"),
        include_str!("../../src/server/api/v1/health.rs"),
        include_str!("../../src/server/api/v1/mirror.rs"),
    ];
    let routed = routers.into_iter().flat_map(literals).filter(|text| text.starts_with('/'));

    for route in counted.chain(routed) {
        let below = format!("{}/", route.trim_end_matches('/'));
        let is_described = paths.iter().any(|path| path == route || path.starts_with(&below));
        assert!(is_described, "{route} is not described");
    }
}

/// These routers match the parts of a path one by one.
#[test]
fn every_part_of_a_path_of_accounts_or_machines_is_described() {
    let paths = Description::load().paths();
    let parts: BTreeSet<_> = paths.iter().flat_map(|path| path.split('/')).collect();
    let accounts = include_str!("../../src/server/api/v1/accounts.rs").lines();
    let machines = include_str!("../../src/server/api/v1/machines.rs").lines();

    let mut routed = BTreeSet::new();
    for line in accounts.chain(machines).map(str::trim_start) {
        if line.starts_with("[\"") || line.starts_with("Some((name, \"") {
            let (pattern, _) = line.split_once("=>").unwrap();
            routed.extend(literals(pattern));
        }
    }
    assert!(routed.contains("grants") && routed.contains("promote"), "{routed:?}");
    assert!(routed.is_subset(&parts), "{:?}", routed.difference(&parts));
}

#[test]
fn every_path_has_exactly_the_described_methods() {
    let (_dir, server) = fresh();
    let description = Description::load();
    for path in description.paths() {
        let mut described = BTreeSet::new();
        for method in METHODS {
            if description.has(method, &path) {
                described.insert(method);
            } else {
                let reply = server.ask(method, &example(&path), &[]);
                assert_eq!(reply.status, 405, "{method} {path} is not described");
            }
        }
        if described.contains("GET") && !matches!(&*path, "/v1/commits" | "/v1/feed" | "/v1/state")
        {
            described.insert("HEAD");
        }

        let refusal = server.ask("OPTIONS", &example(&path), &[]);
        let allowed: BTreeSet<_> = refusal.header("allow").split(", ").collect();
        assert_eq!(allowed, described, "{path}");
    }
}

#[test]
fn every_write_accepts_exactly_the_described_fields() {
    let (_dir, server) = fresh();
    let description = Description::load();
    let names = description.all_fields();
    for path in description.paths() {
        for method in ["PUT", "POST", "DELETE"] {
            // A watch is a read, with any method.
            if !description.has(method, &path) || path.starts_with("/v1/watch/") {
                continue;
            }
            let is_accepted = |name: &&String| accepts(&server, method, &example(&path), name);
            let accepted: BTreeSet<_> = names.iter().filter(is_accepted).cloned().collect();
            assert_eq!(accepted, description.fields(method, &path), "{method} {path}");
        }
    }
}

#[test]
fn every_field_of_the_parser_is_described() {
    let parser = include_str!("../../src/server/api/v1/request.rs");
    let (_, rest) = parser.split_once("const NAMES").unwrap();
    let (list, _) = rest.split_once("];").unwrap();
    let known: BTreeSet<_> = literals(list).map(String::from).collect();
    assert!(known.contains(NEVER_ACCEPTED), "{known:?}");

    let described = Description::load().all_fields();
    assert!(known.is_subset(&described), "{:?}", known.difference(&described));
}

/// Returns whether a write takes a field. A second field keeps the write from taking effect.
fn accepts(server: &Server, method: &str, path: &str, name: &str) -> bool {
    let value = if name == "timeout" { "1" } else { "" };
    let mut form = vec![(name, value)];
    if name != NEVER_ACCEPTED {
        form.push((NEVER_ACCEPTED, ""));
    }
    let query: Vec<_> = form.iter().map(|(name, value)| format!("{name}={value}")).collect();

    let reply = match method {
        "PUT" => server.put(path, &form),
        "POST" => server.post(path, &form),
        _ => server.delete(&format!("{path}?{}", query.join("&"))),
    };
    reply.body != format!("unknown field: {name}\n")
}

/// Fills in the parameters of a path. No user or machine has that name.
fn example(path: &str) -> String {
    let path = path.replace("{check}", "disk_room").replace("{id}", "0123456789abcdef");
    path.replace(['{', '}'], "")
}

/// Returns the string literals of source text, outside of comments.
fn literals(source: &str) -> impl Iterator<Item = &str> {
    let code = source.lines().filter(|line| !line.trim_start().starts_with("//"));
    code.flat_map(|line| line.split('"').skip(1).step_by(2))
}

/// The parsed description.
struct Description(Yaml);

impl Description {
    fn load() -> Self {
        Self(YamlLoader::load_from_str(DESCRIPTION).unwrap().remove(0))
    }

    fn paths(&self) -> Vec<String> {
        keys(&self.0["paths"])
    }

    fn has(&self, method: &str, path: &str) -> bool {
        !self.operation(method, path).is_badvalue()
    }

    fn operation(&self, method: &str, path: &str) -> &Yaml {
        &self.0["paths"][path][method.to_lowercase().as_str()]
    }

    /// Returns the fields of all operations.
    fn all_fields(&self) -> BTreeSet<String> {
        let mut names = BTreeSet::new();
        for path in self.paths() {
            for method in METHODS {
                names.extend(self.fields(method, &path));
            }
        }
        names
    }

    /// Returns the fields of an operation, in the query and in the body.
    fn fields(&self, method: &str, path: &str) -> BTreeSet<String> {
        let operation = self.operation(method, path);
        let shared = items(&self.0["paths"][path]["parameters"]);

        let mut names = BTreeSet::new();
        for parameter in shared.iter().chain(items(&operation["parameters"])) {
            let parameter = self.resolve(parameter);
            if parameter["in"].as_str() == Some("query") {
                names.insert(parameter["name"].as_str().unwrap().to_owned());
            }
        }

        let content = &self.resolve(&operation["requestBody"])["content"];
        let form = &content["application/x-www-form-urlencoded"]["schema"];
        names.extend(keys(&form["properties"]));
        for part in items(&form["allOf"]) {
            names.extend(keys(&self.resolve(part)["properties"]));
        }
        names
    }

    /// Follows a reference, if the node is one.
    fn resolve<'a>(&'a self, node: &'a Yaml) -> &'a Yaml {
        let Some(reference) = node["$ref"].as_str() else { return node };
        reference.split('/').skip(1).fold(&self.0, |parent, name| &parent[name])
    }
}

/// Returns the items of a list; none if it is absent.
fn items(list: &Yaml) -> &[Yaml] {
    list.as_vec().map_or(&[], Vec::as_slice)
}

/// Returns the keys of a map; none if it is absent.
fn keys(map: &Yaml) -> Vec<String> {
    let Some(map) = map.as_hash() else { return Vec::new() };
    map.keys().map(|key| key.as_str().unwrap().to_owned()).collect()
}
