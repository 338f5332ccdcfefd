// Decides which rows match the text of the filter.

/**
 * Returns the test for a row. Each word of `text` must match, or with a leading `!` must not.
 * @param {string} text
 * @returns {(member: Member) => boolean}
 */
export function matcher(text) {
  // Commas and `!=` work as in a label selector.
  const words = text.split(/[\s,]+/);
  const tests = words.filter((word) => word !== "" && word !== "!").map(testOfWord);
  return (member) => tests.every((test) => test(member));
}

/**
 * @param {string} word
 * @returns {(member: Member) => boolean}
 */
function testOfWord(word) {
  if (word.startsWith("!") || word.includes("!=")) {
    const test = testOfWord(word.replace(/^!+/, "").replaceAll(/!+=/g, "="));
    return (member) => !test(member);
  }
  if (word.includes("=")) return testOfPair(word);
  const lower = word.toLowerCase();
  if (lower === "attention") return (member) => member.problem !== null;
  if (lower.startsWith("name:")) return (member) => `name:${member.name}` === lower;
  return ({ name, labels = [], state, problem, version, deliveries = [] }) =>
    [name, ...labels].some((text) => text.toLowerCase().includes(lower)) ||
    anyBegins([state.text, problem?.reason, version], lower) ||
    deliveries.some((progress) => progress.name === lower || hasProgress(progress, lower));
}

/**
 * Tests for a label, or for a delivery with its state or release.
 * @param {string} pair
 * @returns {(member: Member) => boolean}
 */
function testOfPair(pair) {
  const [key, value] = pair.split(/==?/);
  return ({ labels = [], deliveries = [] }) =>
    labels.includes(`${key}=${value}`) ||
    deliveries.some((progress) => progress.name === key && hasProgress(progress, value.toLowerCase()));
}

/**
 * @param {Progress} progress
 * @param {string} beginning
 */
function hasProgress({ state, serving }, beginning) {
  return anyBegins([state.text, serving], beginning);
}

/**
 * States match from their beginning, so that `connected` does not find `NeverConnected`.
 * @param {(string | null | undefined)[]} texts
 * @param {string} beginning
 */
function anyBegins(texts, beginning) {
  return texts.some((text) => text?.toLowerCase().startsWith(beginning));
}
