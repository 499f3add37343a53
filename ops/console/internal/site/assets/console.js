// The console's only script. Pages work without it; it adds live updates, banners for outdated data, and the "/" key.

const RETRY_MS = 2000;
// A slow page is fetched less often, so that one tab keeps a controller busy for at most a tenth of the time.
const PAUSE_PER_ANSWER_MS = 9;
const MAX_PAUSE_MS = 10000;
// After this long without an answer a banner says so, although the request goes on.
const SILENCE_MS = 8000;
// A little longer than the controller's own bound for a page.
const TIMEOUT_MS = 25000;
// A followed log keeps about this many characters, so that a tab can stay open for days.
const MAX_LOG_CHARACTERS = 2_000_000;
const FOLLOW_MS = 1000;

const byId = (id) => document.getElementById(id);
const sleep = (ms) => new Promise((resolve) => setTimeout(resolve, ms));
const main = byId("main");

// Only the console's own answers are parsed, into a document in which nothing runs.
const trust = { createHTML: (html) => html };
const policy = window.trustedTypes?.createPolicy("muster", trust) ?? trust;
const parse = (html) => new DOMParser().parseFromString(policy.createHTML(html), "text/html");

function request(url, headers = {}) {
  return fetch(url, { headers: { "Muster-Refresh": "1", ...headers }, cache: "no-store", signal: AbortSignal.timeout(TIMEOUT_MS) });
}

// Patching: change the document as little as possible, so that focus, selection, scrolling and typed text survive.

function isSameKind(current, wanted) {
  return current.nodeName === wanted.nodeName && current.id === wanted.id && current.getAttribute?.("name") === wanted.getAttribute?.("name");
}

function patchAttributes(current, wanted) {
  const belongsToViewer = (name) => name === "open" && current.nodeName === "DETAILS";
  for (const name of current.getAttributeNames()) {
    if (!wanted.hasAttribute(name) && !belongsToViewer(name)) current.removeAttribute(name);
  }
  for (const { name, value } of wanted.attributes) {
    if (current.getAttribute(name) !== value && !belongsToViewer(name)) current.setAttribute(name, value);
  }
}

function patchNode(current, wanted) {
  if (current.nodeType !== Node.ELEMENT_NODE) {
    if (current.nodeValue !== wanted.nodeValue) current.nodeValue = wanted.nodeValue;
    return;
  }
  const isOpenList = current.nodeName === "SELECT" && current === document.activeElement;
  if (followed.has(current) || isOpenList || current.isEqualNode(wanted)) return;
  patchAttributes(current, wanted);
  patchChildren(current, wanted);
}

// pairChildren returns, for each wanted child, the present child that becomes it, or else the wanted child itself.
function pairChildren(parent, wantedChildren) {
  const withId = new Map();
  const withoutId = new Map();
  const kindOf = (node) => `${node.nodeName} ${node.classList?.[0] ?? ""}`;
  for (const child of [...parent.childNodes].reverse()) {
    if (child.id) withId.set(child.id, child);
    else if (withoutId.has(kindOf(child))) withoutId.get(kindOf(child)).push(child);
    else withoutId.set(kindOf(child), [child]);
  }
  return wantedChildren.map((wanted) => {
    const candidate = wanted.id ? withId.get(wanted.id) : withoutId.get(kindOf(wanted))?.pop();
    withId.delete(wanted.id);
    return candidate && isSameKind(candidate, wanted) ? candidate : wanted;
  });
}

function patchChildren(parent, wantedParent) {
  const wantedChildren = [...wantedParent.childNodes];
  const children = pairChildren(parent, wantedChildren);
  const kept = new Set(children);
  for (const child of [...parent.childNodes]) {
    if (!kept.has(child)) child.remove();
  }
  let next = parent.firstChild;
  children.forEach((child, i) => {
    if (child === next) next = next.nextSibling;
    else parent.insertBefore(child, next);
    if (child !== wantedChildren[i]) patchNode(child, wantedChildren[i]);
  });
}

function patchDocument(wanted) {
  const stylesheetOf = (source) => source.querySelector("link[rel=stylesheet]").getAttribute("href");
  const wasUpgraded = stylesheetOf(wanted) !== stylesheetOf(document);
  if (wasUpgraded) {
    location.reload();
    return;
  }
  const focused = document.activeElement;
  document.title = wanted.title;
  patchChildren(main, wanted.getElementById("main"));
  main.dataset.live = wanted.getElementById("main").dataset.live ?? main.dataset.live;
  patchChildren(byId("viewer"), wanted.getElementById("viewer"));
  for (const peers of document.querySelectorAll(".peers")) patchChildren(peers, wanted.querySelector(".peers").cloneNode(true));
  // Moving an element takes its focus away.
  if (focused?.isConnected && focused !== document.activeElement) focused.focus({ preventScroll: true });
  followLogs();
}

// Live updates

let updatedAt = Date.now();
let entityTag = "";
// The controller asks for a longer pause when many tabs are open.
let pacedPause = 0;
let problem = "";
let isPaused = false;

function formatAge(ms) {
  const seconds = Math.round(ms / 1000);
  if (seconds < 60) return `${seconds}s`;
  const minutes = Math.floor(seconds / 60);
  return minutes < 60 ? `${minutes}m` : `${Math.floor(minutes / 60)}h ${minutes % 60}m`;
}

function showStatus() {
  for (const id of ["no-quorum", "unreachable", "stale", "logged-out"]) byId(id).hidden = id !== problem;
  for (const age of document.querySelectorAll(".banners .age")) age.textContent = formatAge(Date.now() - updatedAt);
  main.classList.toggle("outdated", problem !== "");
  let [word, tone] = ["Live", "tone-good"];
  if (isPaused) [word, tone] = ["Paused", "tone-neutral"];
  else if (problem !== "") [word, tone] = ["Stale", "tone-warning"];
  const button = byId("live");
  if (button.textContent !== word) button.textContent = word;
  button.className = `marked ${tone}`;
  button.hidden = false;
}

// refresh updates the page, and returns the id of the banner that says why it could not.
async function refresh() {
  const response = await request(location.href, entityTag ? { "If-None-Match": entityTag } : {});
  pacedPause = Number(response.headers.get("Muster-Pause-Ms"));
  if (response.status === 304) return "";
  if (response.status === 401) return "logged-out";
  if (response.headers.get("Muster-Console") === "no-quorum") return "no-quorum";
  const wanted = parse(await response.text());
  const isFromProxy = !wanted.querySelector(".card, #main");
  if (isFromProxy) return "unreachable";
  const isTemporary = response.status === 429 || response.status >= 500;
  if (isTemporary || !wanted.getElementById("main")) {
    // Old data is more useful than an error page.
    byId("stale-cause").textContent = wanted.getElementById("error")?.textContent ?? "";
    return "stale";
  }
  patchDocument(wanted);
  entityTag = response.headers.get("ETag") ?? "";
  return "";
}

async function untilWatched() {
  while (document.hidden || isPaused) await sleep(200);
}

async function refreshForever(firstDelay) {
  for (let delay = firstDelay; ; ) {
    await sleep(delay);
    await untilWatched();
    const start = performance.now();
    const silence = setTimeout(() => { problem ||= "unreachable"; }, SILENCE_MS);
    problem = await refresh().catch(() => "unreachable");
    clearTimeout(silence);
    if (problem === "") updatedAt = Date.now();
    showStatus();
    const pause = Math.min(PAUSE_PER_ANSWER_MS * (performance.now() - start), MAX_PAUSE_MS);
    delay = problem === "" ? Math.max(Number(main.dataset.live), pause, pacedPause) : RETRY_MS;
  }
}

// Logs. An element with data-follow="URL" grows by the children of the element that URL returns. That element's data-follow is the
// next URL, or is missing at the end of the log; its data-more asks for the next request at once.

const followed = new WeakSet();

function appendToLog(log, nodes) {
  const wasAtEnd = log.scrollHeight - log.scrollTop - log.clientHeight < 24;
  for (const node of nodes) log.append(node);
  let excess = log.textContent.length - MAX_LOG_CHARACTERS;
  while (excess > 0 && log.childNodes.length > 1) {
    excess -= log.firstChild.textContent.length;
    log.firstChild.remove();
  }
  if (wasAtEnd) log.scrollTop = log.scrollHeight;
}

async function fetchLogPart(url) {
  const response = await request(url);
  return response.ok ? parse(await response.text()).body.firstElementChild : null;
}

async function followLog(log) {
  log.scrollTop = log.scrollHeight;
  for (let url = log.dataset.follow; url && log.isConnected; ) {
    await untilWatched();
    const part = await fetchLogPart(url).catch(() => null);
    if (part) {
      if (part.hasChildNodes()) appendToLog(log, [...part.childNodes]);
      url = part.dataset.follow;
    }
    await sleep(part?.hasAttribute("data-more") ? 50 : FOLLOW_MS);
  }
}

function followLogs() {
  for (const log of document.querySelectorAll("[data-follow]")) {
    if (followed.has(log)) continue;
    followed.add(log);
    followLog(log);
  }
}

// Start

// storeTimeZone tells the controller the browser's time zone, and reports whether that is news.
function storeTimeZone() {
  const cookie = `muster-zone=${Intl.DateTimeFormat().resolvedOptions().timeZone}`;
  if (document.cookie.split("; ").includes(cookie)) return false;
  document.cookie = `${cookie}; Path=/; Max-Age=31536000; SameSite=Lax${location.protocol === "https:" ? "; Secure" : ""}`;
  return true;
}

// submitFragment posts the secret of a login link, which the URL has after "#" to keep it out of logs.
function submitFragment() {
  const form = document.querySelector("form[data-submit-fragment]");
  if (!form || location.hash.length < 2) return;
  form.elements[form.dataset.submitFragment].value = location.hash.slice(1);
  history.replaceState(null, "", location.pathname + location.search);
  form.submit();
}

// showChoices shows an element with data-shown-for="FIELD=VALUE" only while that is chosen in its form.
function showChoices() {
  for (const element of document.querySelectorAll("form [data-shown-for]")) {
    const [field, value] = element.dataset.shownFor.split("=");
    element.hidden = element.closest("form").querySelector(`[name="${field}"]`).value !== value;
  }
}

function handleKey(event) {
  const box = byId("jump");
  const isTyping = event.target.closest?.("input, textarea, select");
  const hasModifier = event.ctrlKey || event.metaKey || event.altKey;
  if (event.key === "/" && box && !isTyping && !hasModifier) {
    event.preventDefault();
    box.focus();
    box.select();
  } else if (event.key === "Escape" && event.target === box) {
    main.focus({ preventScroll: true });
  }
}

const isNewZone = storeTimeZone();
// A browser may load a link while it is being typed, which must not use the link up.
if (document.prerendering) document.addEventListener("prerenderingchange", submitFragment);
else submitFragment();
addEventListener("hashchange", submitFragment);
document.addEventListener("keydown", handleKey);
document.addEventListener("change", showChoices);
// The browser may restore a choice when it goes back.
addEventListener("pageshow", showChoices);
followLogs();
if (main?.hasAttribute("data-live")) {
  byId("live").addEventListener("click", () => {
    isPaused = !isPaused;
    showStatus();
  });
  showStatus();
  setInterval(showStatus, 1000);
  refreshForever(isNewZone ? 0 : Number(main.dataset.live));
}
