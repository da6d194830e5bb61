// The admin API, and the token by which the page uses it.

const scopes = ["read", "keys", "admin"];
const secret = () => sessionStorage.token ?? localStorage.token;

// session has the name and the scope of the token; null: nobody is signed in.
export let session = null;

export const may = scope => scopes.indexOf(session?.scope) >= scopes.indexOf(scope);

// path is a tag for templates. It escapes each value for a URL.
export const path = (texts, ...values) => String.raw(texts, ...values.map(v => encodeURIComponent(v ?? "")));

export async function call(method, target, body, token = secret()) {
  const response = await fetch("/v1/" + target, {
    method,
    body: body && JSON.stringify(body),
    headers: { Authorization: "Bearer " + token },
    cache: "no-store",
    signal: AbortSignal.timeout(40_000),
  }).catch(() => {
    throw new Error("The node does not answer.");
  });
  const answer = await response.json().catch(() => null);
  if (response.ok && answer) return answer;
  if (response.status === 401 && token === secret()) forget();
  const text = [answer?.message ?? `The answer has the status ${response.status}.`, answer?.hint];
  throw Object.assign(new Error(text.filter(Boolean).join("\n")), { status: response.status });
}

export const get = target => call("GET", target);

// resume finds the session of an earlier visit.
export async function resume() {
  session = secret() ? (session ?? (await get("session"))) : null;
}

// useLink begins a session, which all tabs share. It ends within hours.
export async function useLink(code) {
  const token = await call("POST", "session", undefined, code);
  forget();
  localStorage.token = token.secret;
}

// useToken signs in with a token, which may be valid for years. So only this tab keeps it.
export async function useToken(token) {
  session = await call("GET", "session", undefined, token).catch(error => {
    throw error.status === 401 ? new Error("This token is unknown, or has expired.") : error;
  });
  sessionStorage.token = token;
}

export const signOut = () => call("DELETE", "session").finally(forget);

function forget() {
  session = null;
  delete sessionStorage.token;
  delete localStorage.token;
}
