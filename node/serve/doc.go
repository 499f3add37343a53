// Package serve is what an agent answers: to clients over TLS it streams the output of tasks and takes their input; to other nodes it says
// whether this one has a lease, and lets them through to controllers; to programs on the node, over a Unix socket, it vouches for their user
// and hears their heartbeats, and forwards their everyday calls to a controller.
//
// Invariants:
//   - Output and input of a step are for the owner of its job and for operators only.
//   - A file that a user named as output is opened with that user's rights, so that a link in its place shows nothing
//     that the user could not read.
//   - A user's identity is what the kernel says of the socket's other end when it connected, never what a request says.
//   - A forwarded call carries its user's token and never the node's certificate, on connections that no Sync uses.
//   - A call is relayed to other agents only for one who may read its step on this node, and with that caller's token.
//   - A node is let through to API addresses of members only; what goes through is encrypted end to end.
//   - Nothing is kept of output that a client does not take: the client's pace is the reader's.
//
// All of it is mounted by cmd/muster-agent, which gives it an agent as Host. The package never changes what runs.
//
// It is not meant for other programs.
package serve
