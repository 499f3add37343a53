package sacctmgr

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/cmd/internal/slurm/fetch"
	"github.com/muster-hpc/muster/cmd/internal/slurm/format"
	"github.com/muster-hpc/muster/cmd/internal/slurm/session"
	"github.com/muster-hpc/muster/cmd/internal/slurm/value"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/notation"
)

// eventKeywords are the conditions of "show event". They are tried in order.
var eventKeywords = []keyword{
	{name: "where", least: 5}, {name: "all_clusters", least: 5}, {name: "all_time", least: 5}, {name: "events", least: 1},
	{name: "clusters", least: 1}, {name: "condflags", least: 2}, {name: "end", least: 2}, {name: "format", least: 1},
	{name: "maxcpus", least: 2}, {name: "mincpus", least: 2}, {name: "nodes", least: 1}, {name: "reason", least: 1},
	{name: "start", least: 4}, {name: "states", least: 4}, {name: "users", least: 1},
}

// eventQuery is a parsed "show event". Empty lists select everything.
type eventQuery struct {
	start, end            time.Time
	nodes, reasons, users []string
	fields, clusters      string
	minCPUs, maxCPUs      uint32
	down, drain, onlyOpen bool
}

func parseEventQuery(words []string, now time.Time) (*eventQuery, error) {
	q := &eventQuery{fields: "Cluster,NodeName,TimeStart,TimeEnd,State,Reason,User", clusters: "all", maxCPUs: math.MaxUint32}
	for _, word := range words {
		key, text, hasValue := strings.Cut(word, "=")
		known, isKnown := findKeyword(eventKeywords, strings.ToLower(key))
		if !isKnown {
			return nil, fmt.Errorf("Unknown condition: %s", word)
		}
		if !hasValue && (known.name == "nodes" || known.name == "clusters") { // It is the type of the events.
			known.name, text = "events", word
		}
		if err := q.setCondition(known.name, strings.Trim(text, `"'`), now); err != nil {
			return nil, fmt.Errorf("%s: %w", word, err)
		}
	}
	switch {
	case !q.start.IsZero():
	case q.down || q.drain: // As in Slurm, States= alone asks about the present.
		q.start = now
	default:
		q.start = time.Date(now.Year(), now.Month(), now.Day()-1, 0, 0, 0, 0, now.Location())
	}
	return q, nil
}

func (q *eventQuery) setCondition(key, text string, now time.Time) (err error) {
	switch key {
	case "all_time":
		q.start = time.Unix(1, 0)
	case "start":
		q.start, err = value.Moment(text, now, false)
	case "end":
		q.end, err = value.Moment(text, now, false)
	case "format":
		q.fields = text
	case "clusters":
		q.clusters = text
	case "nodes":
		q.nodes, err = value.Hosts(text)
	case "reason":
		q.reasons = strings.Split(strings.ToLower(text), ",")
	case "users":
		q.users = value.Names(text)
	case "mincpus":
		q.minCPUs, err = value.Count(text, 0)
	case "maxcpus":
		q.maxCPUs, err = value.Count(text, 0)
	case "condflags":
		if q.onlyOpen = strings.EqualFold(text, "open"); !q.onlyOpen {
			return errors.New("the only flag is Open")
		}
	case "events":
		if !slices.ContainsFunc(value.Names(text), func(kind string) bool { return strings.HasPrefix("nodes", kind) }) {
			return errors.New("only events of nodes are recorded; `muster audit` lists changes of the cluster")
		}
	case "states":
		for _, state := range value.Names(text) {
			switch state {
			case "down":
				q.down = true
			case "drain", "drained", "draining":
				q.drain = true
			default:
				return errors.New("events have the states DOWN and DRAIN; `muster failures` lists failures by cause")
			}
		}
	}
	return err
}

// selects applies the conditions that the controller does not.
func (q *eventQuery) selects(e *apiv1.NodeEvent) bool {
	hasState := q.down == q.drain || q.down && e.Down || q.drain && e.Drain
	hasSize := q.minCPUs <= e.Cpus && e.Cpus <= q.maxCPUs
	hasUser := len(q.users) == 0 || slices.Contains(q.users, strings.ToLower(e.ReasonBy))
	hasReason := len(q.reasons) == 0 ||
		slices.ContainsFunc(q.reasons, func(part string) bool { return strings.Contains(strings.ToLower(e.Message), part) })
	return hasState && hasSize && hasUser && hasReason && (e.EndTime == nil || !q.onlyOpen)
}

// showEvents lists the periods in which nodes were down or drained.
func (c *call) showEvents(ctx context.Context, words []string) int {
	q, err := parseEventQuery(words, c.s.Now())
	if err != nil {
		return c.s.Fail(" " + err.Error())
	}
	if c.options.Has("json") {
		return c.s.Fail("sacctmgr: error: show event has no JSON; use --parsable2, or `muster failures --json`")
	}
	layout, err := format.NewList(c.eventColumns(), respellEventFields(q.fields), c.options)
	if err != nil {
		return c.s.Wrong(err)
	}
	request := &apiv1.ListNodesRequest{Names: q.nodes, EventsStartTime: timestamppb.New(q.start)}
	if !q.end.IsZero() {
		request.EventsEndTime = timestamppb.New(q.end)
	}
	answer, err := c.cluster.Cluster().ListNodes(ctx, request)
	if err != nil {
		return c.s.Fail(fetch.Error("sacctmgr", err))
	}
	if from := answer.Events.GetCompleteTime(); from != nil && from.AsTime().After(q.start) && !c.options.Has("quiet") {
		c.s.Line("warning: events that ended before %s are not kept; try `muster failures`", c.formatEventTime(from))
	}
	isThisCluster := session.NamesCluster(q.clusters, c.cluster.ClusterName())
	isUnwanted := func(e *apiv1.NodeEvent) bool { return !isThisCluster || !q.selects(e) }
	events := slices.DeleteFunc(answer.Events.GetEvents(), isUnwanted)
	if err := layout.Write(c.s.Stdout, events); err != nil {
		return c.s.Wrong(err)
	}
	return 0
}

// respellEventFields turns the documented names Start and End into those of their columns.
func respellEventFields(list string) string {
	fields := value.Names(list)
	for i, field := range fields {
		if name, _, _ := strings.Cut(field, "%"); name == "start" || name == "end" {
			fields[i] = "time" + field
		}
	}
	return strings.Join(fields, ",")
}

func (c *call) formatEventTime(at *timestamppb.Timestamp) string {
	if at == nil {
		return "Unknown"
	}
	return value.Stamp(at.AsTime().In(c.s.Now().Location()), "")
}

func (c *call) eventColumns() []format.Named[*apiv1.NodeEvent] {
	type event = *apiv1.NodeEvent
	users := map[string]string{} // A look-up may start a program.
	return []format.Named[event]{
		{Name: "Cluster", Width: 10, Value: func(event) string { return c.cluster.ClusterName() }},
		{Name: "NodeName", Width: -15, Value: event.GetNode},
		{Name: "TimeStart", Width: 19, Value: func(e event) string { return c.formatEventTime(e.StartTime) }},
		{Name: "TimeEnd", Width: 19, Value: func(e event) string { return c.formatEventTime(e.EndTime) }},
		{Name: "State", Width: 6, Value: eventState},
		{Name: "Reason", Width: 30, Value: func(e event) string { return notation.Printable(e.Message) }},
		{Name: "User", Width: 10, Value: func(e event) string {
			if users[e.ReasonBy] == "" {
				users[e.ReasonBy] = c.nameWithUID(e.ReasonBy)
			}
			return users[e.ReasonBy]
		}},
		{Name: "Duration", Width: 13, Value: func(e event) string {
			end := c.s.Now().Unix()
			if e.EndTime != nil {
				end = e.EndTime.Seconds
			}
			return value.Padded(max(0, end-e.StartTime.GetSeconds()))
		}},
		{Name: "Event", Width: 7, Value: func(event) string { return "Node" }},
		{Name: "TRES", Width: 20, Value: func(e event) string { return fmt.Sprint("cpu=", e.Cpus) }},
		{Name: "ClusterNodes", Width: 20, Value: func(event) string { return "" }}, // Only events of the cluster have them.
	}
}

func (c *call) nameWithUID(name string) string {
	if uid, err := c.s.UserID(name); err == nil {
		name = fmt.Sprintf("%s(%d)", name, uid)
	}
	return notation.Printable(name)
}

func eventState(e *apiv1.NodeEvent) string {
	if e.Down {
		return "DOWN"
	}
	return "DRAIN"
}
