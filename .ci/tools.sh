# shellcheck shell=bash
# Installs the tools of the checks, unless they are there already. A tool that cannot be installed fails its step.

command -v cargo >/dev/null || export PATH="$HOME/.cargo/bin:$PATH"

target="$(realpath -m "${CARGO_TARGET_DIR:-target}")"
python="$target/python/bin"
node_modules="$target/page/node_modules"

# rust_component COMPONENT SUBCOMMAND
rust_component() { cargo "$2" --version >/dev/null 2>&1 || rustup component add "$1"; }

apt_get() { { timeout 120 apt-get update && timeout 600 apt-get "$@"; } >/dev/null; }

# debian PROGRAM PACKAGE...
debian() { command -v "$1" >/dev/null || apt_get install -y "${@:2}"; }

# pypi PROGRAM PACKAGE...
pypi() {
  [ -x "$python/$1" ] || { python3 -m venv "$target/python" && timeout 300 "$python/pip" install --quiet "${@:2}"; }
}

# Puts cargo-zigbuild and zig, which compile and link for other systems, on the PATH.
zig_tools() {
  pypi cargo-zigbuild cargo-zigbuild==0.24.1 ziglang==0.15.2
  PATH="$python:$PATH"
}

# It brings jsonschema and PyYAML, which tests/openapi imports.
openapi_validator() { pypi openapi-spec-validator openapi-spec-validator==0.9.0; }

cargo_deb() {
  PATH="$PATH:$target/cargo-deb/bin"
  cargo deb --version >/dev/null 2>&1 || cargo install --locked --debug --root "$target/cargo-deb" cargo-deb@3.8.0
}

# Puts MinIO, a server of S3, on the PATH.
minio_server() {
  PATH="$PATH:$target/minio/bin"
  command -v minio >/dev/null ||
    timeout 600 micromamba create --yes --quiet --prefix "$target/minio" --channel conda-forge minio-server=2025.01.20.14.49.07
}

cargo_deny() {
  PATH="$PATH:$target/cargo-deny/bin"
  cargo deny --version >/dev/null 2>&1 ||
    timeout 600 micromamba create --yes --quiet --prefix "$target/cargo-deny" --channel conda-forge cargo-deny=0.19.0 ||
    cargo install --locked --debug --root "$target/cargo-deny" cargo-deny@0.19.0
}

page_tools() {
  [ -x "$node_modules/.bin/eslint" ] || timeout 300 npm install --prefix "$target/page" \
    typescript@7.1.2 axe-core@4.14.1 eslint@10.17.0 @eslint/js@10.0.1 globals@17.15.1
}

# Runs promtool. It is only taken out of its package, which would start a service.
promtool() {
  local place="$target/prometheus"
  [ -x "$place/usr/bin/promtool" ] ||
    (mkdir -p "$place" && cd "$place" && apt_get download prometheus && dpkg -x prometheus_*.deb .)
  "$place/usr/bin/promtool" "$@"
}
