//! An image with Debian's PostgreSQL, and a compose project of it with an application that needs the database.

use crate::agent::SERVE;
use crate::daemons::Docker;
use peat_cluster::{apt, or_skip};
use std::fs::{self, Permissions};
use std::os::unix::fs::{PermissionsExt as _, chown};
use std::path::Path;
use std::process::Command;

/// Has `postgres`, `initdb`, `psql` and the commands of busybox, and runs as the user `postgres`.
pub const IMAGE: &str = "127.0.0.1:1/postgres:latest";

/// The user and the group `postgres` in the image.
pub const UID: u32 = 999;

/// For a shell in the service `app`. It prints the version of each start of the application, one in a line.
pub const LIST_STARTS: &str = "PGPASSWORD=$(cat /run/secrets/password) psql -h db -Atc 'select version from starts'";

/// Arguments: busybox, an empty folder, the id of the user, and the name of the image.
const BUILD: &str = r#"
home=$(ls -d /usr/lib/postgresql/* | sort -V | tail -n 1)
cd "$1"
set -- "$@" "$home/bin/postgres" "$home/bin/initdb" "$home/bin/psql" "$home/lib/plpgsql.so" "$home/lib/dict_snowball.so"
uid=$2 image=$3
shift 3
cp --parents -LR "$@" $(ldd "$@" | grep -o '/[^ ]* (' | tr -d ' (' | sort -u) "/usr/share/postgresql/${home##*/}" .
mkdir -p bin etc tmp
chmod 1777 tmp
for command in $("$0" --list); do ln -s busybox "bin/$command"; done
rm -f bin/busybox
cp "$0" bin/busybox
echo "postgres:x:$uid:$uid::/tmp:/bin/sh" > etc/passwd
echo "postgres:x:$uid:" > etc/group
tar -c . | docker import -c 'USER postgres' -c "ENV PATH=/bin:$home/bin" - "$image"
"#;

/// The application exits until the database answers, and is healthy once it has recorded its start. Both read the
/// password from a file that only their user can read.
const PROJECT: &str = r#"
services:
  db:
    image: IMAGE
    restart: always
    stop_signal: SIGINT
    environment: {PGDATA: /data, RELEASE: "VERSION"}
    volumes: ["./data:/data"]
    secrets: [password]
    command:
    - sh
    - -ec
    - |
      if ! [ -s /data/PG_VERSION ]; then
        initdb --no-sync --auth=scram-sha-256 --pwfile=/run/secrets/password
        echo 'host all all all scram-sha-256' >> /data/pg_hba.conf
      fi
      exec postgres -c listen_addresses='*' -c unix_socket_directories=/tmp
  app:
    image: IMAGE
    restart: always
    depends_on: [db]
    secrets: [password]
    healthcheck: {test: [CMD, test, -e, /tmp/recorded], interval: 2s, retries: 150}
    command:
    - sh
    - -ec
    - |
      export PGPASSWORD=$$(cat /run/secrets/password)
      psql -h db -c "create table if not exists starts (version text); insert into starts values ('VERSION')"
      touch /tmp/recorded
      SERVE
secrets:
  password: {file: password}
"#;

/// Gives a daemon the [`IMAGE`]. None if the test is skipped.
pub async fn import(docker: &Docker) -> Option<()> {
    or_skip(apt::tool("pg_ctlcluster").await)?;
    let busybox = or_skip(apt::static_busybox().await)?;
    let folder = tempfile::tempdir().unwrap();
    fs::set_permissions(&folder, Permissions::from_mode(0o755)).unwrap();
    let mut command = Command::new("sh");
    command.args(["-ec", BUILD]).arg(busybox).arg(folder.path()).args([&UID.to_string(), IMAGE]);
    crate::run(command.env("DOCKER_HOST", docker.host()).env("PATH", &docker.path).env_remove("DOCKER_CONTEXT"));
    Some(())
}

/// Writes `compose.yaml` and its files into a folder. Another `version` replaces both services, `db` and `app`.
pub fn write_project(folder: &Path, version: &str) {
    fs::create_dir_all(folder.join("data")).unwrap();
    let yaml = PROJECT.replace("IMAGE", IMAGE).replace("\"VERSION\"", &format!("{version:?}"));
    fs::write(folder.join("compose.yaml"), yaml.replace("'VERSION'", &format!("'{version}'")).replace("SERVE", SERVE))
        .unwrap();
    fs::write(folder.join("password"), "quince-password").unwrap();
    for (name, mode) in [("data", 0o700), ("password", 0o600)] {
        chown(folder.join(name), Some(UID), Some(UID)).unwrap();
        fs::set_permissions(folder.join(name), Permissions::from_mode(mode)).unwrap();
    }
}
