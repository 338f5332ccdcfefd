use super::*;

/// A record with its stored text.
#[derive(Default)]
struct StoredRecord {
    record: Record,
    text: String,
    bundles: u64,
}

fn found(path: &str, fingerprint: u64) -> Found {
    Found::new("outbox", path, 1, (1_700_000_000, 5), fingerprint)
}

impl StoredRecord {
    /// One scan of files and their content. Returns how many are sent.
    fn scan(&mut self, files: &[(Found, u8)]) -> usize {
        self.record.observe(&files.iter().map(|(file, _)| (file.name, ())).collect());
        let mut sent = 0;
        for (file, content) in files {
            if self.record.must_read(file) {
                self.bundles += 1;
                self.record.set_content(file, Hash([*content; 32]), self.bundles);
            }
            if self.record.pending(file).is_some() {
                self.record.set_sent(file);
                sent += 1;
            }
        }
        self.save();
        sent
    }

    fn save(&mut self) {
        match self.record.take_update() {
            Some(Update::Append(text)) => self.text += &text,
            Some(Update::Replace(text)) => self.text = text,
            None => {}
        }
    }

    fn restart(&mut self) {
        self.record = Record::parse(&self.text).unwrap();
    }
}

fn many(prefix: &str, count: usize, fingerprint: u64) -> Vec<(Found, u8)> {
    (0..count).map(|index| (found(&format!("{prefix}/{index}"), fingerprint), 0)).collect()
}

#[test]
fn only_other_content_is_a_new_version() {
    let mut stored = StoredRecord::default();
    for (fingerprint, content, sent) in [(1, b'A', 1), (1, b'A', 0), (2, b'A', 0), (3, b'B', 1), (2, b'A', 1)] {
        assert_eq!(stored.scan(&[(found("a", fingerprint), content)]), sent, "{fingerprint} {content}");
        assert_eq!(stored.record.take_update(), None);
        stored.restart();
        assert!(!stored.record.must_read(&found("a", fingerprint)));
    }
    stored.scan(&[]);
    assert_eq!(stored.scan(&[(found("a", 2), b'C')]), 1, "another disk with the same metadata");
}

#[test]
fn send_that_a_crash_interrupts_is_repeated_with_the_same_bundle() {
    let (mut stored, sha256) = (StoredRecord::default(), Hash([1; 32]));
    stored.record.set_content(&found("a", 1), sha256, u64::MAX);
    stored.save();
    stored.text += r#"{"set":["01"#;
    stored.restart();
    stored.record.invalidate(&found("a", 1));
    assert!(stored.record.must_read(&found("a", 1)));
    stored.record.set_content(&found("a", 2), sha256, 8);
    assert_eq!(stored.record.pending(&found("a", 2)), Some((sha256, u64::MAX)));
    assert!(matches!(stored.record.take_update(), Some(Update::Replace(_))), "nothing is appended to half a line");
}

#[test]
fn outage_of_a_large_outbox_forgets_nothing_although_the_record_is_full() {
    let (mut stored, count) = (StoredRecord::default(), 5 * SPARE_NAMES);
    for prefix in ["old", "older", "kept"] {
        assert_eq!(stored.scan(&many(prefix, count, 1)), count);
    }
    stored.scan(&[]);
    stored.restart();
    stored.scan(&many("meanwhile", SPARE_NAMES, 1));
    assert_eq!(stored.scan(&many("kept", count, 2)), 0);
}

#[test]
fn record_is_bounded_however_many_names_pass() {
    let mut stored = StoredRecord::default();
    for round in 0..1000 {
        assert_eq!(stored.scan(&many(&round.to_string(), 10, 1)), 10);
        // The new names of a scan count at the next one.
        let names = 10 + SPARE_NAMES + 10;
        assert!(stored.record.entries.len() <= names && stored.text.lines().count() <= 2 * names + SPARE_LINES);
        if round % 300 == 0 {
            stored.restart();
        }
    }
    assert_eq!([990, 0].map(|round| stored.scan(&many(&round.to_string(), 10, 2))), [0, 10]);
}

#[test]
fn format_1_keeps_its_effect_even_if_the_outbox_is_absent_at_the_upgrade() {
    // The line of release f2beaf90 for `outbox/sub/a`, with one byte and the time 1700000000.000000005.
    let text = "5adf1c92c3a6b03ddb0ab6a129a68415882375674d1849661485af3cb9cc6a7b\n".to_owned();
    let mut stored = StoredRecord { text, ..StoredRecord::default() };
    for _ in 0..2 {
        stored.restart();
        stored.scan(&[]);
    }
    assert!(stored.text.starts_with("{\"format\":2}\n"), "{}", stored.text);
    assert_eq!(stored.scan(&[(found("sub/a", 1), b'A'), (found("sub/b", 1), b'A')]), 1);
    stored.restart();
    assert_eq!(stored.record.entries.len(), 2);
    assert_eq!([(2, b'A'), (3, b'B')].map(|(at, content)| stored.scan(&[(found("sub/a", at), content)])), [0, 1]);
}

#[test]
fn later_format_is_refused() {
    assert_eq!(Record::parse("{\"format\":3}\n").err(), Some(LaterFormat(3)));
}
