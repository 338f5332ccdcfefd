# shellcheck shell=bash
# Functions that package and boot a Debian in a sandbox, whose folder is $HOME.

# build_packages BINARIES TARGET writes the packages of node and agent. It needs $REPOSITORY, $NFPM and $VERSION.
# If the directory `tree` exists, its units and scripts replace those of the repository.
build_packages() (
  [ -d tree ] || { mkdir tree && cp -r "$REPOSITORY"/{packaging,examples,LICENSE} tree; } || exit
  mkdir -p tree/target/release "$2" || exit
  target=$(realpath "$2")
  for program in peat-node peat-agent; do
    strip -o tree/target/release/$program "$1/$program" || exit
  done
  cd tree || exit
  for config in packaging/nfpm.yaml packaging/node/nfpm.yaml; do
    echo 'deb: {compression: none}' >>$config
    ARCH=$(dpkg --print-architecture) "$NFPM" package --config $config --packager deb --target "$target" || exit
  done
)

# create_machine DEBIAN copies these files, and prepares this shell for power_on.
create_machine() { cp -a "$1" ~/machine && enter_control_groups; }

# The sandbox removes these groups, and systemd-nspawn creates its own below them.
enter_control_groups() {
  for group in /sys/fs/cgroup/{.,systemd,unified}/"${HOME##*/}"; do
    test ! -e "${group%/*}/cgroup.procs" || { mkdir -p "$group" && echo 0 >"$group/cgroup.procs"; }
  done
}

# power_on FLAGS starts systemd-nspawn in the background, as the process $NSPAWN.
power_on() {
  systemd-nspawn --boot --register=no --keep-unit --console=passive -D ~/machine "$@" >>~/machine.log 2>&1 &
  NSPAWN=$!
}

systemd_pid() { pgrep --parent "$NSPAWN" --exact systemd; }
