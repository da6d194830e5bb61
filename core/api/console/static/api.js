// The admin API client and the session that authenticates it.

const scopes = ["read", "keys", "admin"];

// session returns the stored token's secret and scope, and the user if it is a person's, or null if nobody is
// signed in. The scope is cached here to save a request per page. The node still checks it on every request.
export const session = () => JSON.parse(sessionStorage.session ?? localStorage.session ?? null);
const secret = () => session()?.secret;

export const hasScope = scope => scopes.indexOf(session()?.scope) >= scopes.indexOf(scope);

// path is a template tag that URL-encodes each interpolated value.
export const path = (texts, ...values) => String.raw(texts, ...values.map(v => encodeURIComponent(v ?? "")));

// memberFallback is what a member is told about an error that has no sentence of its own.
export const memberFallback = "The server could not do this. Try again later, or tell an administrator.";

// describeForMember returns a plain sentence for a failure of the server, whose own words are meant for operators. It
// returns nothing if the request was at fault, because the pages of members word those errors for them.
function describeForMember(status) {
  if (status === 507) return "The server is out of space. Tell an administrator.";
  if (status === 503) return "The server is not ready. Try again later.";
  if (status >= 500) return memberFallback;
}

export async function callAPI(method, target, body, token = secret()) {
  const usesSession = token && token === secret();
  const response = await fetch("/v1/" + target, {
    method,
    body: body && JSON.stringify(body),
    headers: { Authorization: "Bearer " + token },
    cache: "no-store",
    signal: AbortSignal.timeout(40_000),
  }).catch(() => {
    throw Object.assign(new Error("The node is not responding."), { status: 0 });
  });
  const result = await response.json().catch(() => null);
  if (response.ok && result) return result;
  if (response.status === 401 && usesSession) {
    if (token === secret()) clearSession();
    const text = "You have been signed out. Sign in again, and if that fails, ask an administrator.";
    throw Object.assign(new Error(text), { status: 401, code: result?.code });
  }
  if (result?.code === "scope_expired" && token === secret()) dropScope();
  const isMember = (session()?.user && !session().scope) || target === "login/password";
  const plain = isMember && describeForMember(response.status);
  const message = result?.message ?? `The request failed with status ${response.status}.`;
  const text = plain ? [plain] : [message, result?.hint];
  const status = response.ok ? 0 : response.status; // a response that has broken off counts as none
  throw Object.assign(new Error(text.filter(Boolean).join("\n")), { status, code: result?.code });
}

export const get = target => callAPI("GET", target);

// signInWithLink exchanges a sign-in link's code for a session. The session expires within hours, so it is
// kept in localStorage and shared by all tabs.
export async function signInWithLink(code) {
  const { secret, scope } = await callAPI("POST", "session", undefined, code);
  clearSession();
  localStorage.session = JSON.stringify({ secret, scope });
}

// signInWithToken signs in with an admin token. Tokens can be valid for years, so only this tab stores it.
export async function signInWithToken(secret) {
  const { scope } = await callAPI("GET", "session", undefined, secret).catch(error => {
    throw error.status === 401 ? new Error("The token is invalid or has expired.") : error;
  });
  sessionStorage.session = JSON.stringify({ secret, scope });
}

// startProviderSignIn leaves for the OpenID provider. Only this tab knows the verifier, so only it can finish.
export async function startProviderSignIn() {
  const verifier = [...crypto.getRandomValues(new Uint8Array(32))].map(b => b.toString(16).padStart(2, "0")).join("");
  const { url, state } = await callAPI("POST", "login", { verifier }, "");
  sessionStorage.signIn = JSON.stringify({ verifier, state });
  location.assign(url);
}

// finishProviderSignIn takes the query parameters with which the provider has sent the browser back.
export async function finishProviderSignIn(query) {
  const { verifier, state } = JSON.parse(sessionStorage.signIn ?? "{}");
  if (!state || query.get("state") !== state) throw new Error("This sign-in was not started in this tab. Try again.");
  delete sessionStorage.signIn;
  if (query.has("error")) {
    throw new Error("The provider refused the sign-in: " + (query.get("error_description") ?? query.get("error")));
  }
  storeSession(await callAPI("POST", "login/finish", { code: query.get("code"), verifier }, ""));
}

export async function signInWithPassword(name, password) {
  const device = localStorage["device of user/" + name.trim().toLowerCase()];
  storeSession(await callAPI("POST", "login/password", { name, password, device }, ""));
}

// storeSession keeps the session of a person. The device token outlasts it, and exempts this browser from the limit
// that the wrong guesses of strangers can exhaust.
export function storeSession({ secret, scope, user, device }) {
  clearSession();
  localStorage.session = JSON.stringify({ secret, scope, user });
  if (device) localStorage["device of " + user] = device;
}

// dropScope turns an operator's session into that of an ordinary member.
function dropScope() {
  localStorage.session = JSON.stringify({ ...session(), scope: undefined, scopeExpired: true });
}

// signOut forgets the session even if the node fails to end it, because this browser may be shared.
export async function signOut() {
  const isPerson = session()?.user;
  try {
    await callAPI("DELETE", isPerson ? "my/session" : "session");
  } catch (error) {
    if (!isPerson) throw error;
    if (error.status === 401) return; // it has ended already
    throw new Error(
      "This browser is signed out, but the session could not be ended. " +
        "If somebody may have copied it, choose Sign out everywhere under My account on your own device.",
    );
  } finally {
    clearSession();
  }
}

export const signOutEverywhere = () => callAPI("POST", "my/sign-out").then(clearSession);

function clearSession() {
  delete sessionStorage.session;
  delete localStorage.session;
}
