// Calls the API of the node that serves this page: Connect with JSON.

/** Milliseconds after which a node that does not answer counts as lost. */
export const TIMEOUT = 4000;

const $ = (id) => document.getElementById(id);

/** An error that the node answered, with its Connect code. Every other error means that the node did not answer. */
export class ApiError extends Error {
  constructor({ code, message }, token, headers = new Headers()) {
    super(message ?? code);
    Object.assign(this, { code, token, headers });
  }
}

export function authorization() {
  const token = sessionStorage.getItem("token");
  return { token, headers: token ? { authorization: `Bearer ${token}` } : {} };
}

/** Like `fetch`, with the token. Throws if the node refuses. */
export async function request(path, options) {
  const { token, headers } = authorization();
  const response = await fetch(path, { ...options, headers: { ...options.headers, ...headers } });
  if (!response.ok) {
    const error = await response.json().catch(() => ({ code: "unknown", message: `HTTP status ${response.status}` }));
    throw new ApiError(error, token, response.headers);
  }
  return { response, token };
}

function post(method, message, accept, signal) {
  const headers = { "content-type": "application/json", accept };
  return request(`/peat.${method}`, { method: "POST", headers, body: JSON.stringify(message), signal });
}

export async function call(method, message = {}) {
  const { response } = await post(method, message, "application/json", AbortSignal.timeout(TIMEOUT));
  return response.json();
}

/** Yields the messages of a stream, lines of JSON, as many at a time as arrive together. */
export async function* stream(method, message, signal) {
  const { response, token } = await post(method, message, "application/x-ndjson", signal);
  const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
  let rest = "";
  for (;;) {
    const { done, value } = await reader.read();
    if (done) throw new Error("the connection broke");
    const lines = (rest + value).split("\n");
    rest = lines.pop();
    const messages = lines.map((line) => JSON.parse(line));
    const end = messages.find(({ error }) => error);
    if (end) throw new ApiError(end.error, token);
    if (messages.length) yield messages;
  }
}

let entered;

/** Asks for a token, unless another one than the refused one was entered meanwhile. */
export function login(refused) {
  if (refused !== sessionStorage.getItem("token")) return undefined;
  entered ??= new Promise((done) => {
    $("refused").textContent = refused ? "The node does not accept this token." : "";
    $("login").querySelector("form").onsubmit = (event) => {
      event.preventDefault();
      sessionStorage.setItem("token", $("token").value);
      $("token").value = "";
      $("login").close();
      entered = undefined;
      done(undefined);
    };
    $("login").showModal();
  });
  return entered;
}

$("login").addEventListener("cancel", (event) => event.preventDefault());
