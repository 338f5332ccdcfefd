// Decides which rows match the text of the filter.

/**
 * Returns the test for a row. Each word of `text` must match, or with a leading `!` must not.
 * @param {string} text
 * @returns {(member: Member) => boolean}
 */
export function matcher(text) {
  const words = text.toLowerCase().split(/\s+/);
  const tests = words.filter((word) => word !== "" && word !== "!").map(testOfWord);
  return (member) => tests.every((test) => test(member));
}

/**
 * @param {string} word
 * @returns {(member: Member) => boolean}
 */
function testOfWord(word) {
  if (word.startsWith("!")) {
    const test = testOfWord(word.replace(/^!+/, ""));
    return (member) => !test(member);
  }
  if (word === "attention") return (member) => member.problem !== null;
  if (word.startsWith("name:")) return (member) => `name:${member.name}` === word;
  if (word.includes("=")) return (member) => labelsOf(member).includes(word);
  // A state matches from its beginning, so that `connected` does not find `NeverConnected`.
  return (member) =>
    member.name.includes(word) ||
    labelsOf(member).some((label) => label.includes(word)) ||
    statesOf(member).some((state) => state.toLowerCase().startsWith(word));
}

/** @param {Member} member */
function labelsOf(member) {
  return (member.labels ?? []).map((label) => label.toLowerCase());
}

/**
 * Its own state, the reason of its finding, and its states with deliveries.
 * @param {Member} member
 */
function statesOf({ state, problem, deliveries = [] }) {
  return [state.text, ...(problem ? [problem.reason] : []), ...deliveries.map((progress) => progress.state.text)];
}
