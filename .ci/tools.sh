# shellcheck shell=bash
# Installs the tools of the checks into the user's cache, unless they are there already. A tool that cannot be
# installed fails its step.

command -v cargo >/dev/null || export PATH="$HOME/.cargo/bin:$PATH"

source tests/support/cache.sh

# Steps run side by side, but only one of them may change the system.
alone() { flock "$cache/system.lock" "$@"; }

# rust_component COMPONENT SUBCOMMAND
rust_component() { cargo "$2" --version >/dev/null 2>&1 || alone rustup component add "$1"; }

apt_get() { { alone timeout 120 apt-get update && alone timeout 600 apt-get "$@"; } >/dev/null; }

# debian PROGRAM PACKAGE...
debian() { command -v "$1" >/dev/null || apt_get install -y "${@:2}"; }

# Puts a Python with these packages, and their programs, on the PATH.
pypi() {
  local version
  version=$(python3 -c 'import sys; print(sys.executable, sys.version)')
  PATH="$(cached "python-$(checksum <<<"$version $*")" install_pypi "$@")/bin:$PATH"
}

install_pypi() {
  python3 -m venv "$PWD"
  timeout 300 bin/pip install --quiet "$@"
}

install_conda() { timeout 600 micromamba create --yes --quiet --prefix "$PWD/tool" --channel conda-forge "$1"; }

install_crate() { cargo install --locked --debug --root tool "$1"; }

# Puts cargo-zigbuild and zig, which compile and link for other systems, on the PATH.
zig_tools() { pypi cargo-zigbuild==0.25.1 ziglang==0.17.1; }

cargo_deb() { PATH="$(cached cargo-deb-3.8.0 install_crate cargo-deb@3.8.0)/tool/bin:$PATH"; }

# Puts MinIO, a server of S3, on the PATH.
minio_server() {
  local version=2025.01.20.14.49.07
  command -v minio >/dev/null || PATH="$PATH:$(cached "minio-$version" install_conda "minio-server=$version")/tool/bin"
}

cargo_deny() {
  local version=0.19.0
  cargo deny --version >/dev/null 2>&1 || PATH="$PATH:$(cached "cargo-deny-$version" install_deny "$version")/tool/bin"
}

install_deny() { install_conda "cargo-deny=$1" || install_crate "cargo-deny@$1"; }

# Puts tsc and eslint on the PATH, and their modules and axe-core in NODE_PATH.
page_tools() {
  local packages=(typescript@7.1.2 axe-core@4.14.2 eslint@10.17.0 @eslint/js@10.0.1 globals@17.16.0) folder
  folder=$(cached "page-$(checksum <<<"${packages[*]}")" timeout 300 npm install --prefix . "${packages[@]}")
  export NODE_PATH="$folder/node_modules"
  PATH="$NODE_PATH/.bin:$PATH"
}

# Puts tsc and oxlint on the PATH, and the types of Node.js in TYPE_ROOTS. ESLint has no parser for TypeScript 7.
typescript_tools() {
  local packages=(oxlint@1.101.0 @types/node@26.6.13) folder
  page_tools
  folder=$(cached "typescript-$(checksum <<<"${packages[*]}")" timeout 300 npm install --prefix . "${packages[@]}")
  export TYPE_ROOTS="$folder/node_modules/@types"
  PATH="$folder/node_modules/.bin:$PATH"
}

# Puts java on the PATH, and the path of the jar of OpenAPI Generator in OPENAPI_GENERATOR.
openapi_generator() {
  local version=7.27.0 folder
  debian java default-jre-headless
  folder=$(cached "openapi-generator-$version" install_jar "org.openapitools:openapi-generator-cli:$version")
  export OPENAPI_GENERATOR="$folder/openapi-generator-cli-$version.jar"
}

install_jar() {
  debian mvn maven
  timeout 600 mvn --batch-mode --quiet -Dmaven.repo.local="$PWD/repository" \
    org.apache.maven.plugins:maven-dependency-plugin:3.11.0:copy -Dartifact="$1" -DoutputDirectory="$PWD"
  rm -rf repository
}

# Runs promtool. It is only taken out of its package, which would start a service.
promtool() {
  local folder
  folder=$(cached "prometheus-$(checksum </etc/os-release)" unpack_prometheus)
  "$folder/usr/bin/promtool" "$@"
}

unpack_prometheus() {
  apt_get download prometheus
  dpkg -x prometheus_*.deb .
  rm prometheus_*.deb
}

# What the tests with processes may need besides Rust, apart from the browser and the releases.
test_tools() {
  debian curl curl
  debian jq jq
  debian strace strace
  debian openssl openssl
  debian mkfs.ext4 e2fsprogs
  debian mkfs.btrfs btrfs-progs
  debian mkfs.xfs xfsprogs
  debian systemd-analyze systemd
  alone tests/clients/etcd.sh >/dev/null
  tests/clients/reference/build.sh >/dev/null
}

browser_tools() {
  debian chromedriver chromium chromium-driver
  page_tools
  export AXE_CORE="$NODE_PATH/axe-core/axe.min.js"
}
