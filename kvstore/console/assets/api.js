// Requests to the member that serves the console, and the user's token.
//
// The token is stored for this tab. The password stays in memory only, and is used to replace a
// token that has expired or that a restarted member does not know.

const UNAVAILABLE = 14;
const UNAUTHENTICATED = 16;

let password = null;
let renewal = null;

export class ApiError extends Error {
  constructor({ code, message }) {
    super(message.replace(/^(rpc error: .* desc = )?(etcdserver: )?(mvcc: )?/, ""));
    this.unavailable = code === UNAVAILABLE;
    this.compacted = message.endsWith("has been compacted");
    this.needsToken =
      code === UNAUTHENTICATED ||
      /(user name is empty|auth store is old|invalid auth token)$/.test(message);
  }
}

export const token = () => sessionStorage.getItem("token");
export const userName = () => sessionStorage.getItem("user");

export async function signIn(name, secret) {
  const response = await post("auth/authenticate", { name, password: secret });
  sessionStorage.setItem("token", (await response.json()).token);
  sessionStorage.setItem("user", name);
  password = secret;
}

export function signOut() {
  password = null;
  sessionStorage.removeItem("token");
  sessionStorage.removeItem("user");
}

/** Gets a new token; returns false if the user has to sign in. */
export async function renewToken() {
  if (password === null) return false;
  renewal ??= signIn(userName(), password).finally(() => (renewal = null));
  try {
    await renewal;
    return true;
  } catch (error) {
    if (error.unavailable) throw error;
    password = null;
    return false;
  }
}

/** Renews a token that this member has refused, or drops it so that the user is asked to sign in. */
export async function replaceToken(refused) {
  if (token() !== refused || (await renewToken())) return true;
  sessionStorage.removeItem("token");
  return false;
}

function connectionError(error) {
  if (error.name === "AbortError") return error;
  return new ApiError({ code: UNAVAILABLE, message: "this member does not answer" });
}

/** Sends one JSON object, or an array of them as a stream. */
async function post(operation, body, signal, authorization) {
  const response = await fetch(`api/${operation}`, {
    method: "POST",
    headers: {
      "Content-Type": "application/json",
      "X-Kvstore-Console": "1",
      ...(authorization && { authorization }),
    },
    body: [body]
      .flat()
      .map((message) => JSON.stringify(message))
      .join("\n"),
    signal,
  }).catch((error) => Promise.reject(connectionError(error)));
  if (response.ok) return response;
  const failure = await response.json().catch(() => null);
  if (failure?.message) throw new ApiError(failure);
  if (failure?.error?.message) throw new ApiError(failure.error);
  throw new ApiError({ code: UNAVAILABLE, message: `HTTP status ${response.status}` });
}

/** A request is repeated only if its token was refused, because it then had no effect. */
export async function request(operation, body = {}, signal) {
  const send = () => post(operation, body, signal, token());
  const sent = token();
  try {
    return await send();
  } catch (error) {
    if (error.needsToken && (await replaceToken(sent))) return send();
    throw error;
  }
}

export async function call(operation, body, signal) {
  const response = await request(operation, body, signal);
  return response.json().catch((error) => Promise.reject(connectionError(error)));
}

/** Like call(), for operations that may have had an effect although they failed. */
export async function change(operation, body) {
  try {
    return await call(operation, body);
  } catch (error) {
    if (error.unavailable && !/^(no leader|unhealthy cluster)$/.test(error.message)) {
      error.message += ". The change may have been applied: check before you repeat it";
    }
    throw error;
  }
}

/** Yields the responses of a streaming operation. */
export async function* stream(operation, body, signal) {
  const response = await request(operation, body, signal);
  const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
  let rest = "";
  try {
    while (true) {
      const part = await reader.read().catch((error) => Promise.reject(connectionError(error)));
      if (part.done) return;
      const lines = part.value.split("\n");
      lines[0] = rest + lines[0];
      rest = lines.pop();
      for (const line of lines) {
        const { result, error } = JSON.parse(line);
        if (error) throw new ApiError(error);
        yield result;
      }
    }
  } finally {
    reader.cancel().catch(() => {});
  }
}
