package lifecycle

import (
	"fmt"
	"strings"
	"testing"
	"time"
	"unicode/utf8"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/fsm/pools"
	"github.com/muster-hpc/muster/ops/pool/provider"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// Times in these tests are seconds after epoch. Nodes are issued at 0 and accepted at 1, for request 7.
var epoch = time.Unix(1_800_000_000, 0)

func at(seconds int) time.Time { return epoch.Add(time.Duration(seconds) * time.Second) }

type trait func(*Node)

func issued(n *Node)     { n.Power.IssueTime = timestamppb.New(at(0)) }
func accepted(n *Node)   { n.Power.AcceptTime = timestamppb.New(at(1)); issued(n) }
func calling(n *Node)    { n.Calling = true }
func listed(n *Node)     { n.Listed = true }
func bootFailed(n *Node) { n.Power.BootFailed = true }
func succeeded(n *Node)  { n.Outcome = Outcome{Time: at(1)} }

func failed(times int) trait {
	return func(n *Node) { n.Outcome = Outcome{Time: at(1), Failures: times, Message: "quota"} }
}

func ofRequest(request uint64) trait { return func(n *Node) { n.Power.Request = request } }

func node(number uint32, state apiv1.PowerState, traits ...trait) Node {
	n := Node{Number: number, Name: fmt.Sprint("p", number), Power: &apiv1.NodePower{State: state, Request: 7}}
	for _, apply := range traits {
		apply(&n)
	}
	return n
}

func pair(state apiv1.PowerState, traits ...trait) []Node {
	return []Node{node(1, state, traits...), node(2, state, traits...)}
}

func machine(name string, request uint64, phase provider.Phase, message string) Machine {
	status := provider.Status{Machine: provider.Machine{Name: name, Request: request}, Phase: phase, Message: message}
	return Machine{Status: status, FirstSeen: at(0)}
}

func describe(plan Plan) string {
	var steps []string
	add := func(step string, flags map[string]bool) {
		for _, flag := range []string{"issue", "report", "unconfirmed", "confirmed"} {
			if flags[flag] {
				step += " +" + flag
			}
		}
		steps = append(steps, step)
	}
	for _, c := range plan.Commands {
		switch {
		case c.GetAccept() != nil:
			add(fmt.Sprint("accept ", c.Nodes), nil)
		case c.GetFail() != nil:
			add(fmt.Sprintf("fail %v %s", c.Nodes, c.GetFail().Message), map[string]bool{"unconfirmed": c.GetFail().Unconfirmed})
		case c.GetLocate() != nil:
			for i, location := range c.GetLocate().Locations {
				add(strings.TrimSpace(fmt.Sprint("locate ", c.Nodes[i], " ", location.Machine, " ", location.Message)), nil)
			}
		case c.GetRelease().GetWhenIdle():
			add(fmt.Sprint("evict ", c.Nodes), nil)
		default:
			add(fmt.Sprint("finish ", c.Nodes), map[string]bool{"confirmed": c.GetFinish().Confirmed})
		}
	}
	for _, call := range plan.Starts {
		add("start "+hostList(call.Nodes), map[string]bool{"issue": call.MustIssue})
	}
	for _, call := range plan.Stops {
		add("stop "+hostList(call.Nodes), map[string]bool{"issue": call.MustIssue, "report": call.ReportFailure})
	}
	for _, stray := range plan.Strays {
		add(fmt.Sprint("stray ", stray), nil)
	}
	for _, removal := range plan.Removals {
		add(fmt.Sprint("remove ", removal), nil)
	}
	for range plan.Alarms {
		add("alarm", nil)
	}
	if !plan.Wake.IsZero() {
		add(fmt.Sprint("wake ", plan.Wake.Sub(epoch).Seconds()), nil)
	}
	return strings.Join(steps, "; ")
}

type scenario struct {
	name string
	pool Pool
	now  int
	want string
}

func check(t *testing.T, scenarios []scenario) {
	for _, s := range scenarios {
		s.pool.Config = &apiv1.NodePool{Name: "p", BootTimeoutS: 100, ReleaseTimeoutS: 10}
		if got := describe(Decide(s.pool, at(s.now))); got != s.want {
			t.Errorf("%s:\n got %q\nwant %q", s.name, got, s.want)
		}
	}
}

func TestAStartIsNeitherDoubledNorForgotten(t *testing.T) {
	const starting = pools.Starting
	inherited := pair(starting, issued)
	check(t, []scenario{
		{"one call for each request", Pool{Nodes: append(pair(starting), node(3, starting, ofRequest(8)))}, 500, "start p[1-2] +issue; start p3 +issue"},
		{"the call runs", Pool{Nodes: pair(starting, issued, calling), Lists: true}, 2, "wake 100"},
		{"the call succeeded", Pool{Nodes: pair(starting, issued, succeeded)}, 2, "accept [1 2]; wake 100"},
		{"accepted by an earlier leader", Pool{Nodes: pair(starting, accepted), Lists: true}, 2, "wake 100"},
		{"inherited, idempotent", Pool{Nodes: inherited, Lists: true}, 2, "start p[1-2]; wake 100"},
		{"inherited, not idempotent", Pool{Nodes: inherited}, 99, "wake 100"},
		{"inherited and late", Pool{Nodes: inherited}, 100,
			"fail [1 2] p[1-2] did not join within 1m40s: the leader changed while they were being requested +unconfirmed"},
		{"a joined node confirms the call", Pool{Nodes: []Node{inherited[0], node(2, pools.Up)}}, 100, "fail [1] p1 did not join within 1m40s"},
		{"after a long outage", Pool{Nodes: pair(starting, accepted), LeaderSince: at(500)}, 501, "wake 530"},
	})
}

func TestAFailedStartSaysWhy(t *testing.T) {
	booting := pair(pools.Starting, accepted, listed)
	with := func(phase provider.Phase, message string) Pool {
		return Pool{Nodes: booting, Lists: true, Machines: []Machine{machine("p1", 7, provider.Active, ""), machine("p2", 7, phase, message)}}
	}
	check(t, []scenario{
		{"no token", Pool{Nodes: pair(pools.Starting, failed(1))}, 2, "fail [1 2] quota"},
		{"refused", Pool{Nodes: pair(pools.Starting, issued, failed(1))}, 2, "fail [1 2] quota"},
		{"hung", Pool{Nodes: pair(pools.Starting, issued, calling)}, 100, "fail [1 2] p[1-2] did not join within 1m40s"},
		{"failed", with(provider.Failed, "exit 1"), 2, "fail [2] the machine of p2 failed before it joined: exit 1"},
		{"preempted", with(provider.Terminating, ""), 2, "fail [2] the machine of p2 was taken away before it joined"},
		{"an autoscaler gets its time", with(provider.Unschedulable, "no GPU"), 99, "wake 100"},
		{"no capacity", with(provider.Unschedulable, "no GPU"), 100, "fail [1 2] p[1-2] did not join within 1m40s: the provider has no capacity: no GPU"},
		{"stuck", with(provider.Active, "no image"), 100, "fail [1 2] p[1-2] did not join within 1m40s: no image"},
		{"vanished", Pool{Nodes: booting, Lists: true}, 2, "fail [1 2] the machine of p1 disappeared before it joined"},
		{"absent from an older listing", Pool{Nodes: pair(pools.Starting, accepted), Lists: true}, 2, "wake 100"},
	})
}

func TestAStopIsRepeatedUntilTheMachineIsGone(t *testing.T) {
	const stopping = pools.Stopping
	remaining := Pool{Nodes: pair(stopping, accepted, listed), Lists: true, Machines: []Machine{machine("p2", 7, provider.Terminating, "")}}
	check(t, []scenario{
		{"released", Pool{Nodes: append(pair(stopping), node(3, stopping, bootFailed))}, 2, "stop p[1-2] +issue; stop p3 +issue +report"},
		{"its start still runs", Pool{Nodes: pair(stopping, calling)}, 2, ""},
		{"inherited", Pool{Nodes: pair(stopping, issued)}, 2, "stop p[1-2]"},
		{"succeeded", Pool{Nodes: pair(stopping, issued, succeeded)}, 2, "accept [1 2]"},
		{"just failed", Pool{Nodes: pair(stopping, issued, failed(1))}, 1, "alarm; wake 2"},
		{"failed once", Pool{Nodes: pair(stopping, issued, bootFailed, failed(1))}, 2, "stop p[1-2]; alarm"},
		{"keeps failing", Pool{Nodes: pair(stopping, issued, failed(1000))}, 61, "stop p1; stop p2; alarm"},
		{"within the release timeout", Pool{Nodes: pair(stopping, accepted)}, 10, "wake 11"},
		{"after it", Pool{Nodes: pair(stopping, accepted)}, 11, "finish [1 2]"},
		{"an earlier leader's program may run", Pool{Nodes: pair(stopping, accepted), LeaderSince: at(1)}, 11, "wake 100"},
		{"not listed yet", Pool{Nodes: pair(stopping, accepted), Lists: true}, 500, ""},
		{"one is gone", remaining, 2, "finish [1] +confirmed; wake 11"},
		{"one stays", remaining, 311, "finish [1] +confirmed; stop p2; alarm"},
	})
}

func TestOnlyMachinesWithoutARequestAreStopped(t *testing.T) {
	with := func(n Node, machines ...Machine) Pool { return Pool{Nodes: []Node{n}, Lists: true, Machines: machines} }
	up, down := node(1, pools.Up, listed), node(1, pools.Down, listed)
	fenced := func(delay time.Duration) Pool {
		dead := node(1, pools.Up, listed)
		dead.DeadSince, dead.Power.ReleaseWhenIdle, dead.Power.Cause = at(0), true, apiv1.PowerCause_POWER_CAUSE_EVICTED
		return Pool{Nodes: []Node{dead}, Lists: true, FenceDelay: delay}
	}
	current, newer := machine("p1", 7, provider.Active, ""), machine("p1", 9, provider.Active, "")
	check(t, []scenario{
		{"running", with(up, current), 9999, ""},
		{"vanished", with(up), 2, "evict [1]"},
		{"dead, and its lease may run", fenced(15 * time.Second), 14, "wake 15"},
		{"dead for long enough", fenced(15 * time.Second), 15, "finish [1] +confirmed"},
		{"dead during a restore", fenced(0), 9999, ""},
		{"joined after the listing", with(node(1, pools.Up)), 2, ""},
		{"evicted", with(up, machine("p1", 7, provider.Terminating, "")), 2, "evict [1]"},
		{"adopted", with(node(1, pools.Up, listed, ofRequest(0)), newer), 9999, ""},
		{"created late", with(down, current), 2, "stray {p1 7}"},
		{"requested after the backup", with(down, newer), 2, "alarm; wake 1800"},
		{"after the grace", with(down, newer), 1800, "stray {p1 9}"},
		{"its name is needed", with(node(1, pools.Starting, issued, calling), newer), 2, "stray {p1 9}; wake 100"},
		{"its name is unknown", with(down, machine("q1", 1, provider.Active, "")), 2, "alarm; wake 1800"},
	})
}

func TestAProvidersTextBecomesOneBoundedLine(t *testing.T) {
	got := shorten("a\x1b[2J\n\xff" + strings.Repeat("é", 1000))
	if !strings.HasPrefix(got, "a [2J é") || !utf8.ValidString(got) || len(got) > maxMessageBytes+len("...") {
		t.Errorf("got %q", got)
	}
}
