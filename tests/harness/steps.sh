# shellcheck shell=bash
# Functions for the steps in tests/steps.toml.

# skip WHY: ends a step that can't run on this machine.
skip() {
  echo "SKIPPED: $1"
  exit 0
}

has() { command -v "$1" >/dev/null; }

# harness MODULE FUNCTION ARGUMENT...: the harness lets only one script install packages at a time.
harness() {
  PYTHONPATH=tests/harness/python python3 -c \
    "import sys, harness.script, harness.$1 as m; harness.script.run(lambda: print(m.$2(*sys.argv[1:]) or ''))" "${@:3}"
}

# from_apt PROGRAM PACKAGE...
from_apt() { has "$1" || harness tools install_debian "${@:2}" || skip "$1 is missing (apt-get install ${*:2})"; }

# from_pip PROGRAM PACKAGE
from_pip() { has "$1" || { harness tools install "$2" && PATH=$PWD/target/tools/bin:$PATH; }; }

needs_micromamba() { has micromamba || skip "micromamba is missing"; }

# from_conda PROGRAM
from_conda() { has "$1" || { needs_micromamba && PATH=$(harness conda install "$1" "$1")/bin:$PATH; }; }

needs_browser() { from_apt chromedriver chromium chromium-driver; }

# Sets `compose` to the command.
needs_compose() {
  compose=(docker compose)
  docker compose version || { from_apt docker-compose docker-compose && compose=(docker-compose); }
}

# needs_prometheus PROGRAM: only unpacks the package, because it would start a server.
needs_prometheus() {
  local package
  mkdir -p target/prometheus
  PATH=$PATH:$PWD/target/prometheus/usr/bin
  [[ $(id -u) != 0 ]] || has "$1" || apt-get update -qq || true
  # After Debian 12, promtool has a package of its own.
  for package in "$1" prometheus; do
    has "$1" || (cd target/prometheus && apt-get download "$package" && dpkg-deb --extract "$package"_*.deb .) || true
  done
  has "$1" || skip "$1 is missing (apt-get install prometheus)"
}

needs_root() { [[ $(id -u) == 0 ]] || skip "it needs root"; }

# Sets `stand_ins` to the flag for machines that reach no registry of images.
needs_docker() {
  docker info >/dev/null 2>&1 || skip "Docker is not running"
  stand_ins=()
  if ! docker pull --quiet "${DEBIAN_IMAGE:-debian:trixie-slim}"; then
    needs_root
    from_apt debootstrap debootstrap
    stand_ins=(--stand-ins)
  fi
}

needs_kubernetes() {
  needs_root
  needs_micromamba
  from_apt containerd containerd
  from_apt ip iproute2
  from_apt iptables iptables
  from_apt openssl openssl
}

# needs_daemon [PROFILE]: builds the daemon, and sets DAEMON to a copy that no later build replaces.
needs_daemon() {
  local profile=${1-dev}
  tests/install --all
  cargo build --locked --profile "$profile"
  export DAEMON=$PWD/target/shipped/$profile/majorityd
  install -D "target/${profile/dev/debug}/majorityd" "$DAEMON"
}
