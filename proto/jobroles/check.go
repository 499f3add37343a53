package jobroles

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

const (
	// MaxRoles bounds the roles of a job. Every order of the job carries them.
	MaxRoles = 128
	// maxNameBytes keeps the names of a role's output files short.
	maxNameBytes = 64
	// maxProbeBytes bounds the path or the command of a probe.
	maxProbeBytes = 4096
	// maxWaitS bounds a role's times, so that a mistaken unit does not keep nodes for months.
	maxWaitS = 7 * 86_400
	// maxSharedCount bounds the nodes, tasks and CPUs of a role without a component, so that their product does not overflow.
	maxSharedCount = 1 << 16
)

// Problem is what is wrong with the declaration of a role.
type Problem struct {
	// Role is the index of the role.
	Role int
	// Option is the sbatch option that is at fault, without dashes; empty if there is none.
	Option string
	// Message names the role, the mistake and the remedy.
	Message string
}

func problem(option, format string, args ...any) *Problem {
	return &Problem{Option: option, Message: fmt.Sprintf(format, args...)}
}

// NameOf returns the name of the role with an index. Without one of its own, the first role has the job's, and the others roleN.
func NameOf(spec *apiv1.JobSpec, index int) string {
	name := spec.Roles[index].GetName()
	if name == "" && index == 0 {
		name = makeName(spec.Name)
	}
	return cmp.Or(name, fmt.Sprintf("role%d", index))
}

// makeName turns any text into a valid name of a role, or into "".
func makeName(text string) string {
	name := strings.Map(func(c rune) rune {
		if 'a' <= c && c <= 'z' || 'A' <= c && c <= 'Z' || '0' <= c && c <= '9' || c == '-' || c == '.' {
			return c
		}
		return '_'
	}, text)
	name = strings.TrimLeft(name, "-.") // It would be taken for an option, or name a hidden file.
	return name[:min(len(name), maxNameBytes)]
}

// Check returns the first problem of a job's roles, or nil. It accepts a job before and after it has got its defaults.
func Check(spec *apiv1.JobSpec) *Problem {
	if len(spec.GetRoles()) == 0 {
		return nil
	}
	if p := checkJob(spec); p != nil {
		return p
	}
	var names []string
	for i, role := range spec.Roles {
		name := NameOf(spec, i)
		p := cmp.Or(checkName(name, names), checkProbe(role), checkTimes(role), checkShared(spec, role), checkReplicas(spec, role),
			checkScope(spec, role), checkEffects(spec, role))
		if p != nil {
			p.Role, p.Message = i, fmt.Sprintf("role %.*q: %s", maxNameBytes, name, p.Message)
			return p
		}
		names = append(names, name)
	}
	return nil
}

func checkJob(spec *apiv1.JobSpec) *Problem {
	switch {
	case len(spec.Roles) > MaxRoles:
		return problem("", "the job has %d roles; at most %d are possible: use replicas for copies of one program", len(spec.Roles), MaxRoles)
	case !hasRoleForEachComponent(spec):
		return problem("", "a job with roles needs one for each component, in their order; set each role's component to its index")
	case spec.Recovery.GetElastic() != nil:
		return problem("elastic", "a job with roles cannot be elastic: omit --elastic, and resize a service with muster role scale")
	case spec.NoKill:
		return problem("no-kill", "a job with roles does not go on without a failed node: omit --no-kill, and use --restart-scope=replica")
	case spec.Recovery.GetGroupSize() > 0:
		return problem("group-size", "a job with roles has no recovery.group_size; set group_size of a role")
	}
	return nil
}

func hasRoleForEachComponent(spec *apiv1.JobSpec) bool {
	next := uint32(0)
	for _, role := range spec.Roles {
		switch {
		case role.GetShared() != nil:
		case role == nil || role.Component != next:
			return false
		default:
			next++
		}
	}
	return int(next) == max(1, len(spec.Resources.GetComponents()))
}

func checkName(name string, earlier []string) *Problem {
	switch {
	case makeName(name) != name:
		return problem("job-name", `a name has at most %d letters, digits, "_", "-" and ".", and does not begin with "-" or "."; `+
			"change --job-name", maxNameBytes)
	case slices.Contains(earlier, name):
		return problem("job-name", "another role has this name; give each component its own --job-name")
	}
	return nil
}

func checkProbe(role *apiv1.JobRole) *Problem {
	path, command := role.Probe.GetHttpPath(), role.Probe.GetCommand()
	isNotInURL := func(c rune) bool { return c <= ' ' || c >= 0x7f || c == '#' }
	switch {
	case role.Probe == nil:
	case !role.Probe.GetTcp() && path == "" && strings.TrimSpace(command) == "":
		return problem("ready", "the probe is empty; use --ready=tcp, --ready=http:/PATH or --ready=command:CMD")
	case len(path)+len(command) > maxProbeBytes || strings.ContainsRune(command, 0):
		return problem("ready", "a probe has at most %d bytes, and no NUL; put a long command into a script", maxProbeBytes)
	case strings.HasPrefix(path, "//"):
		return problem("ready", "a probe names no host, because it asks the replica's own port; use a path, as in --ready=http:/health")
	case path != "" && (path[0] != '/' || strings.ContainsFunc(path, isNotInURL)):
		return problem("ready", `the path of a probe begins with "/", and has only the characters of a URL, as in --ready=http:/health`)
	}
	return nil
}

func checkTimes(role *apiv1.JobRole) *Problem {
	for _, t := range []struct {
		option  string
		seconds uint32
	}{{"ready-timeout", role.ReadyTimeoutS}, {"restart-unready", role.RestartUnreadyS}, {"stop-grace", role.GetStopGraceS()}} {
		if t.seconds > maxWaitS {
			return problem(t.option, "--%s can be at most 7 days; a plain number is minutes, so write seconds as in 90s", t.option)
		}
	}
	return nil
}

func checkShared(spec *apiv1.JobSpec, role *apiv1.JobRole) *Problem {
	s, host := role.Shared, Request(spec, role)
	mostNodes := cmp.Or(host.GetNodesMin(), host.GetNtasks(), 1)
	switch {
	case s == nil:
	case int(role.Component) >= max(1, len(spec.Resources.GetComponents())):
		return problem("", "it shares the nodes of component %d, which does not exist; omit shared", role.Component)
	case s.Nodes == 0 || s.Nodes > mostNodes:
		return problem("", "it shares %d nodes of a component that has %d; give it a component of its own", s.Nodes, mostNodes)
	case max(s.TasksPerNode, s.CpusPerTask) > maxSharedCount:
		return problem("", "it can have at most %d tasks on a node, and as many CPUs for each", maxSharedCount)
	}
	return nil
}

func checkReplicas(spec *apiv1.JobSpec, role *apiv1.JobRole) *Problem {
	if !HasReplicas(role) {
		return nil
	}
	nodes, size, replicas := CountNodes(spec, role), GroupSize(spec, role), CountWanted(spec, role)
	r, hasComponent := Request(spec, role), role.Shared == nil
	switch {
	case hasComponent && !hasFixedNodes(r):
		return problem("nodes", "its replicas need a fixed number of nodes; set --nodes to one number")
	case nodes%size != 0:
		return problem("group-size", "%d nodes do not make whole replicas of %d; set --nodes to a multiple of --group-size", nodes, size)
	case replicas > MaxReplicas:
		return problem("nodes", "it has %d replicas; at most %d are possible: lower --nodes or raise --group-size", replicas, MaxReplicas)
	case hasComponent && (int(r.GetNtasks())%nodes != 0 || int(r.GetGpusTotal())%nodes != 0 || len(r.GetTaskNodes()) > 0):
		return problem("nodes", "its replicas need the same tasks and GPUs on every node; use --ntasks-per-node and --gpus-per-node")
	case int(role.MinGroups) > replicas:
		return problem("min-groups", "--min-groups=%d is more than its %d replicas; lower it, or raise --nodes", role.MinGroups, replicas)
	}
	return nil
}

// hasFixedNodes reports whether the scheduler has no choice of how many nodes a request gets.
func hasFixedNodes(r *apiv1.ResourceRequest) bool {
	nodes := max(1, r.GetNodesMin())
	if r.GetNodesMax() > nodes || len(r.GetNodeList()) > int(nodes) {
		return false
	}
	return r.GetNodesMin() > 0 || r.GetNodesMax() == 1 || max(r.GetNtasks(), r.GetGpusTotal()) <= 1
}

func checkScope(spec *apiv1.JobSpec, role *apiv1.JobRole) *Problem {
	r := Request(spec, role)
	switch {
	case role.RestartScope < 0 || role.RestartScope > ScopeReplica:
		return problem("restart-scope", "the restart scope is unknown; use job, role or replica")
	case role.RestartScope > ScopeJob && !spec.Requeue:
		return problem("restart-scope", "--restart-scope restarts it, but --no-requeue forbids that; omit one of them")
	case Scope(spec, role) == ScopeJob || !spec.Requeue:
	case role.Service && role.Shared != nil: // The request is its host's.
	case len(r.GetNodeList()) > 0 || r.GetContiguous():
		return problem("restart-scope", "a replica that restarts alone must accept any other node; omit --nodelist and --contiguous, "+
			"or use --restart-scope=job")
	case !role.Service && (len(spec.Checkpoint.GetResumeArgs()) > 0 || spec.Checkpoint.GetLocalDirMb() > 0):
		return problem("restart-scope", "--resume-args and --local-dir take effect only when the whole job restarts; omit them and let the "+
			"program find its checkpoint, or use --restart-scope=job")
	}
	return nil
}

// checkEffects refuses options that would do nothing.
func checkEffects(spec *apiv1.JobSpec, role *apiv1.JobRole) *Problem {
	const useSrun = "a service on one node is the job's script, and restarts with the job; omit --%s, or add --group-size=1 and " +
		"start the server with srun"
	switch {
	case role.RestartUnreadyS > 0 && role.Probe == nil:
		return problem("restart-unready", "--restart-unready needs a probe; add --ready")
	case role.ReadyTimeoutS > 0 && !HasReplicas(role):
		return problem("ready-timeout", "--ready-timeout needs a probe or a service; add --ready or --service")
	case role.MinGroups > 0 && !HasReplicas(role):
		return problem("min-groups", "--min-groups needs replicas; add --service or --group-size")
	case role.StopGraceS != nil && !role.Service:
		return problem("stop-grace", "--stop-grace applies when a service is scaled, updated or moved; add --service, or omit it")
	case role.StopGraceS != nil && IsScript(spec):
		return problem("stop-grace", useSrun, "stop-grace")
	case role.RestartScope > ScopeJob && IsScript(spec):
		return problem("restart-scope", useSrun, "restart-scope")
	}
	return nil
}
