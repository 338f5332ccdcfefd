//! What the memory of calls is used for, and the rule that admits more.

/// The largest reservation of a small call. A chunk of a file is larger.
pub(super) const SMALL_BYTES: usize = 192 * 1024;

/// What a reservation is for, in the order in which a call takes them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Purpose {
    /// The bytes that a call has while it waits. Calls do not wait for this memory: they are refused.
    Waiting,
    /// The body of a large request while it arrives.
    Body,
    /// A decoded request.
    Request,
    /// The buffers of an upload or a backup.
    Transfer,
    /// What a client keeps as long as it likes: queries, windows and suspended uploads. Calls do not wait for it either.
    Session,
    /// Parsed documents, answers, events and chunks of downloads.
    Documents,
}

impl Purpose {
    /// The most for all calls together. It leaves memory for the later purposes.
    fn limit(self, budget: usize) -> usize {
        match self {
            // One thread writes all documents. A longer queue before it would only delay small writes.
            Self::Body | Self::Request => (budget / 4).min(16 << 20),
            Self::Transfer => budget / 4,
            Self::Waiting | Self::Session => budget / 2,
            Self::Documents => budget,
        }
    }

    /// The most for one call, which then runs alone.
    pub(super) const fn largest(self, budget: usize) -> usize {
        match self {
            Self::Waiting | Self::Request | Self::Session => budget / 2,
            Self::Body | Self::Transfer | Self::Documents => budget,
        }
    }
}

/// Reservations that share a queue.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Class {
    pub(super) purpose: Purpose,
    pub(super) is_large: bool,
}

impl Class {
    pub(super) const fn of(purpose: Purpose, bytes: usize) -> Self {
        Self { purpose, is_large: bytes > SMALL_BYTES }
    }
}

/// The bytes that are reserved.
#[derive(Debug)]
pub(super) struct Usage {
    budget: usize,
    /// By purpose: small reservations, and large ones.
    bytes: [[usize; 2]; Purpose::Documents as usize + 1],
}

impl Usage {
    pub(super) fn new(budget: usize) -> Self {
        Self { budget, bytes: Default::default() }
    }

    pub(super) fn add(&mut self, class: Class, bytes: usize) {
        self.bytes[class.purpose as usize][usize::from(class.is_large)] += bytes;
    }

    pub(super) fn remove(&mut self, class: Class, bytes: usize) {
        self.bytes[class.purpose as usize][usize::from(class.is_large)] -= bytes;
    }

    pub(super) fn total(&self) -> usize {
        self.bytes.as_flattened().iter().sum()
    }

    /// Only answers that had no reservation take documents this far beyond the budget.
    pub(super) fn is_overdrawn(&self) -> bool {
        self.bytes[Purpose::Documents as usize].iter().sum::<usize>() > self.budget + self.budget / 4
    }

    pub(super) fn fits_purpose(&self, class: Class, bytes: usize) -> bool {
        let [small, large] = self.bytes[class.purpose as usize];
        // The limit of documents is the whole budget, to which all purposes contribute.
        class.purpose == Purpose::Documents || small + large + bytes <= class.purpose.limit(self.budget)
    }

    pub(super) fn admits(&self, class: Class, bytes: usize) -> bool {
        let held = self.bytes[class.purpose as usize][usize::from(class.is_large)];
        if !class.is_large && held + bytes <= self.budget / 32 {
            // Small calls go on even while a large one overdraws the budget.
            return true;
        }
        if matches!(class.purpose, Purpose::Waiting | Purpose::Session) {
            // A burst of other calls must not end a watch. Those calls wait longer instead.
            return self.fits_purpose(class, bytes);
        }
        if held == 0 {
            // The rest may belong to calls that wait behind this one.
            return true;
        }
        let kept_for_small_calls = if class.is_large { self.budget / 8 } else { 0 };
        self.fits_purpose(class, bytes) && self.total() + bytes + kept_for_small_calls <= self.budget
    }
}
