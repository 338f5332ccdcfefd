// The JSON of `View` in ../view.rs, which documents the fields. Times are milliseconds since the Unix epoch.

type Tone = "bad" | "busy" | "absent" | "good";

interface Badge {
  tone: Tone;
  text: string;
}

interface View {
  subject: string;
  totals: Badge[];
  doubts: string[];
  findings: Card[];
  remarks: string[];
  meshes: Mesh[];
}

interface Card {
  reason: string;
  objects: string[];
  count: number;
  problem: string;
  hint: string;
  command: string;
  docs: string;
}

interface Mesh {
  name: string;
  state: Badge;
  picture: { pods: Box[]; stores: Box[]; sites: Box[] };
  pods: Pod[];
  podsElsewhere: number;
  sites: Site[];
  columns: Column[];
  hub: Hub | null;
}

interface Box {
  label: string;
  state: Badge;
  needsAttention: boolean;
  seenAt: number | null;
  gateways: string[];
  filter: string;
}

interface Member {
  name: string;
  state: Badge;
  problem: { reason: string; text: string } | null;
  version: string | null;
  labels?: string[];
  deliveries?: Progress[];
}

interface Pod extends Member {
  namespace: string;
  isStore: boolean;
  node: string | null;
}

interface Site extends Member {
  isOverdue: boolean;
  seenAt: number | null;
  unsent: number | null;
  waiting: number | null;
  syncedAt: number | null;
}

interface Progress {
  name: string;
  state: Badge;
  serving: string | null;
  pending: string | null;
  applied: string | null;
  message: string;
}

interface Column {
  name: string;
  state: Badge;
  sites: string | null;
  message: string;
}

interface Hub {
  site: string | null;
  link: Badge;
  since: number | null;
  messages: string[];
  unsent: number | null;
  deliveries: Incoming[];
}

interface Incoming extends Progress {
  approval: string | null;
}
