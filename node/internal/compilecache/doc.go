// Package compilecache keeps what torch.compile and Triton have compiled from one attempt of a job to the next, for
// steps whose /tmp does not last: those in a container or with a private /tmp.
//
// The cache appears at Inductor's default path. TORCHINDUCTOR_CACHE_DIR is not set, because it does not move the
// precompiled headers, and steps whose /tmp does last would inherit it.
//
// Invariants:
//   - A cache belongs to its job's user, and the agent follows no link out of it.
//   - A cache is repaired once in an attempt, before the first step that uses it.
//   - No step fails for lack of a cache.
//
// Package node calls it.
package compilecache
