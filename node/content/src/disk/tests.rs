use super::*;

const KEY: &str = "AQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQE=";
const NEW_KEY: &str = "AgICAgICAgICAgICAgICAgICAgICAgICAgICAgICAgI=";
const TEXT: &[u8] = b"a secret chart. ";

fn open(folder: &Path, keys: &str) -> Result<(Disk, Vec<Found>), OpenError> {
    let (disk, mut all) = (Disk::open(folder.to_owned(), &StoreKeys::parse(keys).unwrap_or_default())?, Vec::new());
    disk.load(false, |found| {
        all.push(found);
        Ok(())
    })?;
    Ok((disk, all))
}

/// Puts three chunks.
fn put(disk: &Disk) -> Spec {
    let mut draft = disk.draft().unwrap();
    TEXT.repeat(CHUNK_BYTES / 8 + 1).chunks(CHUNK_BYTES).for_each(|chunk| draft.append(chunk.to_vec()).unwrap());
    let finished = draft.finish().unwrap();
    let spec = finished.spec;
    disk.publish(finished).unwrap();
    spec
}

#[test]
fn pieces_are_checked_and_a_partial_copy_is_found_again() {
    for keys in ["", KEY] {
        let folders = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let [from, to] = folders.each_ref().map(|folder| open(folder.path(), keys).unwrap().0);
        let spec = put(&from);
        let piece = |piece| from.blob(spec.id()).unwrap().read(piece).unwrap();
        let copy = to.blob_or_create(spec).unwrap();
        assert_eq!(copy.write(1, piece(1)).unwrap_err().kind(), ErrorKind::InvalidData, "no list yet");
        assert!(
            copy.write(0, piece(0)).unwrap() && copy.write(3, piece(3)).unwrap() && !copy.write(1, piece(3)).unwrap()
        );

        let (to, found) = open(folders[1].path(), keys).unwrap();
        assert_eq!(found, [Found { spec, is_whole: false, origin: Origin::Fetched }]);
        assert_eq!(to.check(spec).unwrap(), Checked::Missing([1, 2].into()));
        assert!([1, 2].into_iter().all(|number| to.blob(spec.id()).unwrap().write(number, piece(number)).unwrap()));
        assert_eq!(to.check(spec).unwrap(), Checked::Whole);
        assert!(open(folders[1].path(), keys).unwrap().1[0].is_whole);
    }
}

#[test]
fn damage_costs_only_its_chunk_and_a_wrong_description_is_invalid() {
    let folder = tempfile::tempdir().unwrap();
    let (disk, _) = open(folder.path(), "").unwrap();
    let spec = put(&disk);
    let (blob, lie) = (disk.blob(spec.id()).unwrap(), Spec { sha256: Hash([0; 32]), ..spec });
    assert!((0..4).all(|piece| disk.blob_or_create(lie).unwrap().write(piece, blob.read(piece).unwrap()).unwrap()));
    assert_eq!(disk.check(lie).unwrap(), Checked::Invalid);

    blob.file.write_all_at(b"!", blob.place(2) + 5).unwrap();
    assert!(blob.read(1).is_ok() && blob.read(2).is_err());
    assert_eq!(disk.check(spec).unwrap(), Checked::Missing([2].into()));
    fs::remove_file(disk.path(spec.id())).unwrap();
    assert_eq!(disk.check(spec).unwrap(), Checked::Missing((0..4).collect()));
}

#[test]
fn store_key_encrypts_what_is_there_and_can_be_rotated() {
    let folder = tempfile::tempdir().unwrap();
    let (disk, _) = open(folder.path(), "").unwrap();
    let (spec, draft) = (put(&disk), disk.draft().unwrap());
    let shows_text = || fs::read(disk.path(spec.id())).unwrap().windows(TEXT.len()).any(|bytes| bytes == TEXT);
    assert!(shows_text());
    for keys in [KEY, &format!("{NEW_KEY}\n{KEY}"), NEW_KEY] {
        let (disk, found) = open(folder.path(), keys).unwrap();
        assert_eq!(found, [Found { spec, is_whole: true, origin: Origin::Put }]);
        assert!(!shows_text() && disk.blob(spec.id()).unwrap().read(3).unwrap() == TEXT);
    }
    assert!(!draft.path.exists(), "a start removes what a killed put has left");
    assert!(matches!(open(folder.path(), KEY), Err(OpenError::Key(StoreKeyError::OtherKey(_)))));
    assert!(matches!(open(folder.path(), ""), Err(OpenError::Key(StoreKeyError::NoKey))));
}

#[test]
fn flipped_bit_in_header_list_or_data_key_costs_nothing() {
    for keys in ["", KEY] {
        let folder = tempfile::tempdir().unwrap();
        let (disk, _) = open(folder.path(), keys).unwrap();
        let spec = put(&disk);
        let list = disk.blob(spec.id()).unwrap().place(0) as usize;
        let places = [0, ENCRYPTED_AT, WHOLE_AT, SALT_AT + 3, SPEC_AT + 7, HEADER_BYTES - 1, list];
        let mut places = places.map(|at| (disk.path(spec.id()), at)).to_vec();
        if keys == KEY {
            places.extend([0, 4, 40].map(|at| (folder.path().join(SEAL), at)));
        }
        for (path, at) in places {
            let mut bytes = fs::read(&path).unwrap();
            bytes[at] ^= 1;
            fs::write(&path, bytes).unwrap();
            _ = fs::remove_file(folder.path().join(SPARE_SEAL));
            let (disk, found) = open(folder.path(), keys).unwrap();
            assert_eq!((found.len(), disk.check(spec).unwrap()), (1, Checked::Whole), "{at} of {}", path.display());
        }
    }
}

#[test]
fn either_copy_of_the_data_key_may_be_destroyed() {
    let folder = tempfile::tempdir().unwrap();
    let spec = put(&open(folder.path(), KEY).unwrap().0);
    let paths = [SEAL, SPARE_SEAL].map(|name| folder.path().join(name));
    let intact = fs::read(&paths[0]).unwrap();
    for path in &paths {
        for damaged in [None, Some(Vec::new()), Some(vec![0; intact.len()])] {
            fs::remove_file(path).unwrap();
            damaged.into_iter().for_each(|bytes| fs::write(path, bytes).unwrap());
            assert_eq!(open(folder.path(), KEY).unwrap().0.check(spec).unwrap(), Checked::Whole);
            assert_eq!(fs::read(path).unwrap(), intact);
        }
    }
    paths.iter().for_each(|path| fs::write(path, "").unwrap());
    assert!(matches!(open(folder.path(), KEY), Err(OpenError::Key(_))));
}

#[test]
fn scrub_finds_rot_and_voids_an_earlier_verification() {
    let folder = tempfile::tempdir().unwrap();
    let (disk, _) = open(folder.path(), "").unwrap();
    let spec = put(&disk);
    let blob = disk.blob(spec.id()).unwrap();
    let modified = blob.file.metadata().unwrap().modified().unwrap();
    disk.verified.lock().unwrap().add(spec.id(), modified, Instant::now(), Instant::now() + verified::SLOW);
    blob.file.write_all_at(b"!", blob.place(2)).unwrap();
    blob.file.set_modified(modified).unwrap();
    assert!(disk.scrub(spec.id(), 0..2).is_ok() && disk.scrub(spec.id(), 2..4).is_err());
    assert_eq!(disk.verify(spec).unwrap(), Checked::Missing([2].into()));
}

#[test]
fn verification_is_reused_only_if_it_was_slow_and_recent() {
    let folder = tempfile::tempdir().unwrap();
    let id = put(&open(folder.path(), "").unwrap().0).id();
    let (now, modified) = (Instant::now(), std::time::UNIX_EPOCH);
    let mut results = Verified::default();
    for counts in [false, true] {
        results.add(id, modified, now, now + verified::SLOW / 2);
        assert_eq!(results.counts(id, modified, now + verified::SLOW), counts);
    }
    assert!(!results.counts(id, modified + verified::SLOW, now + verified::SLOW));
    assert!(!results.counts(id, modified, now + 1000 * verified::SLOW));
}
