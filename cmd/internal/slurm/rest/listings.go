package rest

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"
	"unicode"

	"github.com/muster-hpc/muster/cmd/internal/slurm/document"
	"github.com/muster-hpc/muster/cmd/internal/slurm/scontrol"
	"github.com/muster-hpc/muster/cmd/internal/slurm/sdiag"
	"github.com/muster-hpc/muster/cmd/internal/slurm/squeue"
	"github.com/muster-hpc/muster/cmd/internal/slurm/sshare"
	"github.com/muster-hpc/muster/cmd/internal/slurm/value"
)

func ping(ctx context.Context, c *call) *failure {
	c.warnOfParameters()
	return c.runCommand(ctx, scontrol.Run, "scontrol", "ping")
}

func showDiagnostics(ctx context.Context, c *call) *failure {
	c.warnOfParameters()
	return c.runCommand(ctx, sdiag.Run, "sdiag")
}

// show lists the entities of a kind, or the one that the path names. unknownReason is the reason code if that one does not exist.
func show(entity, unknownReason string) operation {
	return func(ctx context.Context, c *call) *failure {
		// A complete listing is a correct answer to any update_time and flags.
		c.warnOfParameters("update_time", "flags")
		args := []string{"--all"}
		if slices.Contains(c.flags(), "DETAIL") {
			args = append(args, "--details")
		}
		name := c.request.PathValue("name")
		if strings.ContainsFunc(name, unicode.IsSpace) {
			return invalidQuery(entity, "the name has white space; remove it")
		}
		if name != "" {
			name = "=" + name // in one word with the entity, a name cannot be read as an option
		}
		failed := c.runCommand(ctx, scontrol.Run, "scontrol", append(args, "show", entity+name)...)
		if failed == nil {
			return nil
		}
		c.reply.body = document.Object{{Key: entity + "s", Value: document.List()}}
		if message := failed.errors[0].Description; name != "" && saysNotFound(message) {
			failed = refusalOf(unknownReason, entity, message)
			failed.status = http.StatusNotFound
		}
		return failed
	}
}

// saysNotFound recognises scontrol's messages about a missing entity. They are Slurm's, which scripts match too.
func saysNotFound(message string) bool {
	return strings.HasSuffix(message, " not found") || strings.Contains(message, "Invalid job id")
}

func showJob(ctx context.Context, c *call) *failure {
	if _, failed := c.namedJob(); failed != nil {
		return failed
	}
	return show("job", "JOB_UNKNOWN")(ctx, c)
}

// showJobStates lists the jobs of the parameter job_id, or all. As in Slurm, an unknown job is left out.
func showJobStates(ctx context.Context, c *call) *failure {
	c.warnOfParameters("job_id")
	args := []string{"--states=all"}
	if ids := c.parameter("job_id"); ids != "" {
		args = append(args, "--jobs="+ids)
	}
	failed := c.runCommand(ctx, squeue.Run, "squeue", args...)
	if failed != nil && strings.HasSuffix(failed.errors[0].Description, "Invalid job id specified") {
		c.reply.body = document.Object{{Key: "jobs", Value: document.List()}}
		return nil
	}
	if failed != nil {
		return failed
	}
	return c.keepOnlyStates()
}

// keepOnlyStates reduces each job to what slurmrestd returns, which is less than its specification says.
func (c *call) keepOnlyStates() *failure {
	states := []document.Object{}
	for text := range c.listedJobs() {
		var job struct {
			ID    uint32   `json:"job_id"`
			State []string `json:"job_state"`
		}
		if err := json.Unmarshal(text.(document.Encoded), &job); err != nil {
			return refusalOf("INTERNAL", "squeue", err.Error())
		}
		states = append(states, document.Object{{Key: "job_id", Value: fmt.Sprint(job.ID)}, {Key: "state", Value: job.State}})
	}
	c.reply.body, c.reply.hasOneVersion = document.Object{{Key: "jobs", Value: states}}, true
	return nil
}

func showShares(ctx context.Context, c *call) *failure {
	c.warnOfParameters("accounts", "users")
	return c.runCommand(ctx, sshare.Run, "sshare", "--all", "--accounts="+c.parameter("accounts"), "--users="+c.parameter("users"))
}

// warnOfParameters warns of each query parameter but the known ones.
func (c *call) warnOfParameters(known ...string) {
	for _, name := range c.otherParameters(known...) {
		c.reply.warn(name, fmt.Sprintf("the unknown parameter %q is ignored", name))
	}
}

func (c *call) otherParameters(known ...string) []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(c.query)), func(name string) bool { return slices.Contains(known, name) })
}

// parameter returns the values of a query parameter, which may be repeated, separated by commas.
func (c *call) parameter(name string) string { return strings.Join(c.query[name], ",") }

func (c *call) flags() []string {
	return value.Items(strings.ToUpper(c.parameter("flags")))
}
