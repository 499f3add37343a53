// Package directcall is how muster-slurm has one call made to the controllers directly, when the agent does not forward it.
// muster-slurm links no TLS, so it runs muster-srun for that call, which retries and follows the leader as every client does.
//
// The child reads a Request from its standard input and writes Replies, all as JSON. It ends when its input does, so it never outlives
// its parent. The two programs may be of different versions during an upgrade: fields are only ever added.
package directcall

import "github.com/muster-hpc/muster/rpc/agentsocket"

// Verb is the child's only argument.
const Verb = "direct-call"

// Request is one call.
type Request struct {
	// Procedure is empty if only the first Reply is wanted.
	Procedure string
	// Message is the encoded request.
	Message []byte
	// IsRead is set for a call without side effects, IsStream for one with many responses.
	IsRead, IsStream bool
	// Patient is that of client.Config.
	Patient bool
}

// Reply is one step of the answer. The first has Cluster or Error. Each further one has a Message, up to a last one with Error or Done.
type Reply struct {
	Cluster *Cluster               `json:",omitempty"`
	Message []byte                 `json:",omitempty"`
	Error   *agentsocket.WireError `json:",omitempty"`
	Done    bool                   `json:",omitempty"`
}

// Cluster is what the local agent says of the cluster.
type Cluster struct {
	Name string
	// Controllers are API addresses, the presumed leader first.
	Controllers []string
}
