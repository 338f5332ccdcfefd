use super::*;
use crate::store::tables::FORMAT;
use peat_agent_core::id::WorkloadId;
use peat_agent_core::record::{CommandState, Desired, Intent, Record, Time};
use peat_agent_core::spec::{Container, Kind, Spec};
use peat_proto::agent::persys::agent::v1::AgentAction;
use rand::rngs::SmallRng;
use rand::{Rng as _, SeedableRng as _};
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;
use std::sync::Arc;
use tempfile::TempDir;

const NOW: Time = Time(1_800_000_000_000);
const DAY: u64 = 24 * 3600 * 1000;

fn id(text: &str) -> WorkloadId {
    WorkloadId::parse(text).unwrap()
}

fn record(name: &str) -> Record {
    let spec = Spec::Container(Container { image: "busybox".to_owned(), ..Container::default() });
    Record::new(id(name), Intent { desired: Desired::Running, revision: "r1".to_owned(), generation: 1, spec }, NOW)
}

fn command(name: &str, state: CommandState) -> CommandRecord {
    let (digest, reason) = (String::new(), String::new());
    CommandRecord { id: name.to_owned(), digest, workload: "web".to_owned(), generation: 1, state, reason, at: NOW }
}

fn file() -> (TempDir, PathBuf) {
    // Most of these tests sync often, and none loses power.
    let folder = tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir()).unwrap();
    let path = folder.path().join("agent/state.db");
    (folder, path)
}

async fn put(store: &Store, records: Vec<Record>) {
    let put = move |tables: &mut Tables<'_>| {
        tables.request_sync();
        records.iter().try_for_each(|record| tables.put_record(record))
    };
    store.write(put, |_| {}).await.unwrap().unwrap();
}

#[tokio::test]
async fn what_was_stored_is_there_after_a_restart() {
    let (_folder, path) = file();
    let mut store = Store::open(&path).unwrap();
    assert_eq!(store.take_loaded().lost, Kind::ALL.into());
    put(&store, vec![record("web"), record("db")]).await;
    store
        .write_later(|tables| tables.put_action(7, &AgentAction { task_id: "7".to_owned(), ..AgentAction::default() }));
    store.write_later(|tables| tables.set_drained(true));
    store.write_later(|tables| tables.set_adopted(Kind::Vm));
    store.write_later(|tables| tables.put_tombstone(&id("db"), 5, NOW));
    store.write_later(|tables| tables.put_command(&command("c1", CommandState::Executing), NOW));
    store.write_later(|tables| tables.finish_command(&id("web"), CommandState::Completed, "", NOW));
    store.close().await;
    assert!(store.write(|_| (), |()| {}).await.is_err());

    let mut store = Store::open(&path).unwrap();
    let state = store.take_loaded();
    assert_eq!(state.records, [record("web")]);
    assert_eq!(state.actions[&7].task_id, "7");
    assert!(state.is_drained);
    assert_eq!(state.lost, [Kind::Container, Kind::Compose, Kind::System].into());
    assert_eq!(store.write(|tables| tables.tombstone(&id("db")).unwrap(), |_| {}).await.unwrap(), Some(5));
    assert_eq!(store.command("c1").await.unwrap(), Some(command("c1", CommandState::Completed)));
    assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
    let error = Store::open(&path).unwrap_err().to_string();
    assert!(error.contains("another agent"), "{error}");
}

#[tokio::test]
async fn no_copy_of_the_file_opens_a_deleted_record_and_a_record_without_its_key_is_adopted() {
    let (_folder, path) = file();
    let store = Store::open(&path).unwrap();
    put(&store, vec![record("web"), record("db")]).await;
    store.write_later(|tables| Kind::ALL.into_iter().try_for_each(|kind| tables.set_adopted(kind)));
    store.close().await;
    let copy = fs::read(&path).unwrap();
    assert!(!String::from_utf8_lossy(&copy).contains("busybox"));

    let store = Store::open(&path).unwrap();
    store.write(|tables| tables.put_tombstone(&id("db"), 5, NOW), |_| {}).await.unwrap().unwrap();
    store.close().await;
    fs::write(&path, copy).unwrap();
    let state = Store::open(&path).unwrap().take_loaded();
    assert_eq!((state.records, state.lost), (vec![record("web")], Kind::ALL.into()));
}

#[tokio::test]
async fn files_of_other_programs_are_refused_and_stay() {
    let (_folder, path) = file();
    let mut content = vec![0; 4096];
    content[16..20].copy_from_slice(&0xED0C_DAED_u32.to_le_bytes());
    fs::create_dir(path.parent().unwrap()).unwrap();
    fs::write(&path, &content).unwrap();
    let error = Store::open(&path).unwrap_err().to_string();
    assert!(error.contains("Persys compute agent") && error.contains("--state-path"), "{error}");
    assert_eq!(fs::read(&path).unwrap(), content);

    fs::remove_file(&path).unwrap();
    let store = Store::open(&path).unwrap();
    store.write_later(|tables| tables.set_format(FORMAT + 1));
    store.close().await;
    let error = Store::open(&path).unwrap_err().to_string();
    assert!(error.contains("a newer agent"), "{error}");
    assert_eq!(file::load(&path).unwrap().1.format, FORMAT + 1);
}

#[tokio::test]
async fn earlier_format_stays_while_a_revision_of_peat_is_in_health_check_period() {
    let (_folder, path) = file();
    let store = Store::open(&path).unwrap();
    store.write_later(|tables| tables.set_format(FORMAT - 1));
    store.close().await;
    let attempt = path.with_file_name("system").join("switched");
    fs::create_dir(attempt.parent().unwrap()).unwrap();
    fs::write(&attempt, "{}").unwrap();
    file::load(&path).unwrap_err();
    fs::remove_file(attempt).unwrap();
    assert_eq!([(); 2].map(|()| file::load(&path).unwrap().1.format), [FORMAT - 1, FORMAT]);
}

#[tokio::test]
async fn a_damaged_file_is_quarantined_and_never_half_used() {
    let (folder, path) = file();
    let store = Store::open(&path).unwrap();
    let records: Vec<_> = (10..60).map(|number| record(&format!("w{number}"))).collect();
    put(&store, records.clone()).await;
    store.write_later(|tables| Kind::ALL.into_iter().try_for_each(|kind| tables.set_adopted(kind)));
    store.close().await;
    let (sound, keys) = (fs::read(&path).unwrap(), file::keys(&path));

    let mut random = SmallRng::seed_from_u64(1);
    let mut quarantined = 0;
    for round in 0..200 {
        let mut content = sound.clone();
        match round % 4 {
            0 => content.truncate(random.random_range(0..sound.len())),
            // Most of the file is empty. Its start and the pages in use have the damage.
            kind => {
                let places: Vec<usize> = (0..sound.len()).filter(|place| sound[*place] != 0).collect();
                for _ in 0..kind * kind {
                    content[places[random.random_range(0..places.len())]] ^= 1 << random.random_range(0..8);
                }
            }
        }
        let path = folder.path().join(format!("{round}/state.db"));
        fs::create_dir(path.parent().unwrap()).unwrap();
        fs::write(&path, content).unwrap();
        fs::create_dir(file::keys(&path)).unwrap();
        for key in fs::read_dir(&keys).unwrap().map(Result::unwrap) {
            fs::copy(key.path(), file::keys(&path).join(key.file_name())).unwrap();
        }
        let mut store = Store::open(&path).unwrap();
        let state = store.take_loaded();
        if state.lost.is_empty() {
            assert_eq!(state.records, records, "round {round}");
        } else {
            assert!(state.records.is_empty() && state.lost == Kind::ALL.into(), "round {round}");
            quarantined += usize::from(fs::read_dir(path.parent().unwrap()).unwrap().count() == 3);
        }
        put(&store, vec![record("new")]).await;
    }
    assert!(quarantined > 100, "{quarantined}");
}

#[tokio::test]
async fn wrong_clock_removes_no_recent_tombstone_or_result() {
    for wrong in [Time(NOW.0 + 400 * DAY), Time(1)] {
        let (_folder, path) = file();
        let store = Store::open(&path).unwrap();
        let check = move |tables: &mut Tables<'_>| {
            for number in 0..12_000 {
                let name = format!("n{number}");
                let now = if (9_500..11_500).contains(&number) { wrong } else { NOW };
                tables.put_command(&command(&name, CommandState::Completed), now)?;
                tables.put_tombstone(&id(&name), 1, now)?;
            }
            for name in (3_000..12_000).map(|number| format!("n{number}")) {
                assert!(tables.tombstone(&id(&name))?.is_some() && tables.command(&name)?.is_some(), "{name}");
            }
            Ok::<_, redb::Error>(())
        };
        store.write(check, |_| {}).await.unwrap().unwrap();
    }
}

#[tokio::test]
async fn results_of_commands_are_kept_up_to_a_number_and_further_tombstones_for_30_days() {
    let (_folder, path) = file();
    let store = Store::open(&path).unwrap();
    let check = |tables: &mut Tables<'_>| {
        let later = Time(NOW.0 + 31 * DAY);
        tables.put_command(&command("open", CommandState::Executing), NOW)?;
        tables.put_tombstone(&id("old"), 1, NOW)?;
        tables.put_tombstone(&id("new"), 1, later)?;
        for number in 0..11_000 {
            tables.put_tombstone(&id(&format!("n{number}")), 1, later)?;
        }
        assert_eq!((tables.tombstone(&id("old"))?, tables.tombstone(&id("new"))?), (None, Some(1)));

        for number in 0..10_500 {
            tables.put_command(&command(&number.to_string(), CommandState::Failed), Time(later.0 + number))?;
        }
        assert_eq!((tables.command("0")?, tables.command("10499")?.is_some()), (None, true));
        assert!(tables.command("open")?.is_some());
        assert!(tables.command_count()? <= 10_001);
        Ok::<_, redb::Error>(())
    };
    store.write(check, |_| {}).await.unwrap().unwrap();
}

#[tokio::test]
async fn changes_take_effect_in_their_order_and_are_reported_before_the_next() {
    let (_folder, path) = file();
    let store = Store::open(&path).unwrap();
    let reported = Arc::new(std::sync::Mutex::new(Vec::new()));
    let writes = (0..100_u64).map(|number| {
        let reported = Arc::clone(&reported);
        let change = move |tables: &mut Tables<'_>| {
            tables.request_sync();
            let earlier = tables.tombstone(&id("web")).unwrap();
            tables.put_tombstone(&id("web"), number, NOW).unwrap();
            earlier
        };
        store.write(change, move |earlier| reported.lock().unwrap().push(*earlier))
    });
    let results = futures::future::try_join_all(writes).await.unwrap();
    assert_eq!(results, *reported.lock().unwrap());
    assert_eq!(results, (0..100).map(|number: u64| number.checked_sub(1)).collect::<Vec<_>>());
}
