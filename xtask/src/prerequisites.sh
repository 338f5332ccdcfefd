#!/bin/sh
# Names all that `make demo` or `make test` needs and cannot install. Not in xtask, which takes minutes to compile.
job=$1 missing=
has() { command -v "$1" > /dev/null; }
lacks() { missing="$missing  - $1
"; }
needs() { for program; do has "$program" || lacks "$program"; done; }
can_install() { [ "$user" = 0 ] && [ -e /etc/debian_version ] && has apt-get; }
# From 1.21 on, Go can download the toolchain that a module asks for.
has_go() {
  has go && case "$(GOTOOLCHAIN=local go env GOVERSION) $(go env GOTOOLCHAIN)" in
    go1.2[6-9]* | go1.[3-9][0-9]* | go1.2[1-5]*auto) ;;
    *) false ;;
  esac
}
# Cargo.toml has the oldest Rust that compiles the project. rustup fetches the one of rust-toolchain.toml by itself.
check_rust() {
  oldest=$(sed -n 's/^rust-version = "1\.\([0-9]*\).*/\1/p' Cargo.toml)
  found=$(rustc --version | sed -n 's/^rustc 1\.\([0-9]*\).*/\1/p')
  [ "${found:-0}" -ge "$oldest" ] ||
    lacks "Rust 1.$oldest or newer, and \`rustc\` is ${found:+1.}${found:-unusable}: install it from https://rustup.rs, and open a new shell"
}
# firewalld rejects what this machine forwards between local clusters, whatever iptables accepts.
check_firewalld() {
  has firewall-cmd && firewall-cmd --state > /dev/null 2>&1 || return 0
  for range in 10.211.0.0/16 10.244.0.0/16; do
    firewall-cmd --quiet --zone=trusted --query-source=$range ||
      lacks "firewalld to pass the clusters' traffic until its next reload: firewall-cmd --zone=trusted --add-source=$range"
  done
}
user=$(id -u)

if has uname && [ "$(uname -s)" != Linux ]; then
  echo "make $job needs Linux: run it in a virtual machine, or in WSL 2 on Windows" >&2
  exit 1
fi
if ! has cargo && [ -n "${SUDO_USER:-}" ]; then
  echo "make $job does not find Rust, because sudo resets PATH. If you have it from https://rustup.rs, run:" >&2
  echo "  sudo env \"PATH=\$PATH\" \"RUSTUP_HOME=\${RUSTUP_HOME:-\$HOME/.rustup}\" make $job" >&2
  exit 1
fi

if has cargo; then check_rust; else lacks "Rust, from https://rustup.rs"; fi
[ "$user" != 0 ] || [ "${PEAT_CLUSTER:-}" = kind ] || check_firewalld
has cc || lacks "a C compiler (on Debian: apt-get install build-essential)"
needs bash
if [ "$job" = test ]; then
  needs git unshare nsenter
  has_go || lacks "Go 1.26 or newer, from https://go.dev/dl"
  if has python3 || can_install; then
    python3 -c 'import ensurepip' 2> /dev/null || lacks "Python's venv (on Debian: apt-get install python3-venv)"
  fi
  [ "$user" = 0 ] || ! has unshare || unshare --map-root-user --net true 2> /dev/null ||
    lacks "root, or user namespaces (on Ubuntu: sudo sysctl kernel.apparmor_restrict_unprivileged_userns=0)"
  PATH=$PATH:/usr/sbin:/sbin
  can_install || needs curl ip nft
elif [ "$user" = 0 ] && [ "${PEAT_CLUSTER:-}" != kind ] && unshare --mount --net --pid --fork true 2> /dev/null; then
  { has micromamba && [ "${PEAT_KUBERNETES:-}" != compiled ]; } || has_go ||
    lacks "micromamba to download Kubernetes, or Go 1.26 or newer to compile it"
  PATH=$PATH:/usr/local/bin:/usr/local/sbin:/usr/sbin:/sbin
  if ! can_install; then
    needs containerd ctr runc nft iptables conntrack socat busybox ip
    (PATH=/usr/lib/cni:/opt/cni/bin:/usr/libexec/cni:/usr/local/lib/cni && has ptp) || lacks "the CNI plugins"
  fi
else
  has_go || lacks "Go 1.26 or newer, from https://go.dev/dl"
  # As root, kind can start an engine of its own.
  [ "$user${PEAT_CLUSTER:-}" = 0kind ] || docker version > /dev/null 2>&1 ||
    lacks "root with the right to create namespaces, or a Docker engine that answers \`docker version\`"
fi

[ -z "$missing" ] || { printf 'make %s needs:\n%s' "$job" "$missing" >&2; exit 1; }
