// The admin API, and the token by which the page uses it.

const scopes = ["read", "keys", "admin"];

// session returns the secret and the scope of the token; null: nobody is signed in. A token never changes its
// scope, so no page waits to ask for it. The node checks the token with each request.
export const session = () => JSON.parse(sessionStorage.session ?? localStorage.session ?? null);
const secret = () => session()?.secret;

export const may = scope => scopes.indexOf(session()?.scope) >= scopes.indexOf(scope);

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

// useLink begins a session, which all tabs share. It ends within hours.
export async function useLink(code) {
  const { secret, scope } = await call("POST", "session", undefined, code);
  forget();
  localStorage.session = JSON.stringify({ secret, scope });
}

// useToken signs in with a token, which may be valid for years. So only this tab keeps it.
export async function useToken(secret) {
  const { scope } = await call("GET", "session", undefined, secret).catch(error => {
    throw error.status === 401 ? new Error("This token is unknown, or has expired.") : error;
  });
  sessionStorage.session = JSON.stringify({ secret, scope });
}

export const signOut = () => call("DELETE", "session").finally(forget);

function forget() {
  delete sessionStorage.session;
  delete localStorage.session;
}
