package rest

import (
	"bytes"
	"cmp"
	"context"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/muster-hpc/muster/cmd/internal/slurm/document"
	"github.com/muster-hpc/muster/cmd/internal/slurm/session"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/rpc/client"
)

// namedCluster spares a command the call that asks for the cluster's name.
type namedCluster struct {
	*client.Client
	name string
}

func (c namedCluster) ClusterName() string { return c.name }

// commandOutput is a document.Receiver.
type commandOutput struct {
	bytes.Buffer
	body document.Object
}

func (o *commandOutput) Receive(body document.Object) { o.body = body }

// runCommand runs a command with --json as the caller, and takes the members of its document into the reply.
func (c *call) runCommand(ctx context.Context, command session.Command, program string, args ...string) *failure {
	if !utf8.ValidString(strings.Join(args, " ")) {
		return invalidQuery("query", "a name or a filter is not UTF-8 text; check its percent-encoding")
	}
	var stdout commandOutput
	var stderr bytes.Buffer
	hasDialled := false
	resolve := func(name string) (uint32, error) {
		answer, err := c.cluster.Tokens().ResolveUsers(ctx, &apiv1.ResolveUsersRequest{Names: []string{name}})
		if err != nil {
			return 0, err
		}
		return answer.Uids[0], nil
	}
	code := command(ctx, &session.Session{
		Program: program, Args: append([]string{"--json"}, args...), Stdin: strings.NewReader(""), Stdout: &stdout, Stderr: &stderr,
		UID: c.caller.Principal.GetUid(), GID: c.caller.Principal.GetGid(), Now: time.Now,
		Remote: &session.Remote{Caller: c.caller, Resolve: resolve},
		Dial: func(context.Context) (session.Cluster, error) {
			hasDialled = true
			return namedCluster{Client: c.cluster, name: c.caller.ClusterName}, nil
		},
	})
	message := strings.TrimPrefix(strings.TrimSpace(stderr.String()), program+": error: ")
	if code == 0 {
		if message != "" {
			c.reply.warn(program, message)
		}
		return c.adoptDocument(stdout.body, program)
	}
	if message == "" { // scontrol prints "Node n9 not found" on stdout
		message, _, _ = strings.Cut(stdout.String(), "\n")
	}
	switch {
	case ctx.Err() != nil:
		return failureOf(ctx.Err(), program)
	case !hasDialled: // commands check their arguments before they open the cluster
		return invalidQuery("query", message)
	case strings.Contains(message, "Unable to contact"):
		return refusalOf("NO_LEADER", program, message)
	}
	return refusalOf("INTERNAL", program, cmp.Or(message, program+" has failed"))
}

func (c *call) adoptDocument(body document.Object, program string) *failure {
	if body == nil {
		return refusalOf("INTERNAL", program, "the command printed no JSON document")
	}
	c.reply.body = slices.SortedFunc(slices.Values(body), func(a, b document.Pair) int { return strings.Compare(a.Key, b.Key) })
	return nil
}

// listedJobs returns the jobs of the document that squeue or sacct has printed.
func (c *call) listedJobs() document.Elements {
	listed := slices.IndexFunc(c.reply.body, func(p document.Pair) bool { return p.Key == "jobs" })
	return c.reply.body[listed].Value.(document.Elements)
}
