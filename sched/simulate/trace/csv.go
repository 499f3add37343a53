package trace

import (
	"encoding/csv"
	"errors"
	"fmt"
	"hash/fnv"
	"io"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"
)

// dialect says which columns of a table mean what. Columns that are not named are passed over.
type dialect struct {
	submit, run, size string
	// Optional columns.
	id, limit, user, queue string
	// unit of times that are numbers.
	unit time.Duration
}

// dialects are tried in this order: the first whose needed columns are all there is taken.
var dialects = []dialect{
	// Ours, as docs/operator/simulator.md describes it.
	{submit: "submit", run: "run", size: "gpus", id: "job", limit: "limit", user: "user", queue: "queue", unit: time.Second},
	// The digest of Microsoft's Philly trace that ElasticFlow made.
	{submit: "timestamp", run: "duration", size: "num_gpus", queue: "cluster", unit: time.Second},
	// The traces of Muri.
	{submit: "submit_time", run: "duration", size: "num_gpu", id: "job_id", unit: time.Millisecond},
}

// CSV reads a table of jobs of a GPU cluster, with a line of names first. Jobs without a limit have none: see Workload.Estimate.
func CSV(r io.Reader) (*Workload, error) {
	table := csv.NewReader(r)
	table.ReuseRecord = true
	names, err := table.Read()
	if err != nil {
		return nil, fmt.Errorf("read the names of the columns: %w", err)
	}
	columns := map[string]int{}
	for i, name := range names {
		columns[strings.ToLower(strings.TrimSpace(strings.TrimPrefix(name, "\ufeff")))] = i
	}
	at := slices.IndexFunc(dialects, func(d dialect) bool {
		return !slices.ContainsFunc([]string{d.submit, d.run, d.size}, func(name string) bool { _, ok := columns[name]; return !ok })
	})
	if at < 0 {
		return nil, fmt.Errorf("the columns are %s; there must be %s, %s and %s", strings.Join(names, ", "), dialects[0].submit, dialects[0].run, dialects[0].size)
	}
	t := tableReader{dialect: dialects[at], columns: columns, w: &Workload{Unit: GPU}}
	for {
		row, err := table.Read()
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			return nil, fmt.Errorf("read the trace as a table: %w", err)
		}
		if err := t.take(row); err != nil {
			line, _ := table.FieldPos(0)
			return nil, fmt.Errorf("line %d of the trace: %w", line, err)
		}
	}
	t.w.note(t.idle, "have no GPU or never ran, and were left out")
	return t.w, t.w.settle()
}

type tableReader struct {
	dialect
	columns map[string]int
	w       *Workload
	idle    int
}

func (t *tableReader) take(row []string) error {
	field := func(name string) string {
		if i, ok := t.columns[name]; ok && name != "" {
			return strings.TrimSpace(row[i])
		}
		return ""
	}
	submit, err := t.time(t.submit, field(t.submit))
	if err != nil {
		return err
	}
	run, err := t.time(t.run, field(t.run))
	if err != nil {
		return err
	}
	size, err := strconv.ParseUint(field(t.size), 10, 31)
	if err != nil {
		return fmt.Errorf("%s is %q, which is no number of GPUs", t.size, field(t.size))
	}
	if size == 0 || run <= 0 {
		t.idle++
		return nil
	}
	j := Job{ID: uint32(len(t.w.Jobs) + 1), Submit: submit, Run: run, LimitS: Unlimited, Size: uint32(size), Queue: field(t.queue)}
	if id, err := strconv.ParseUint(field(t.id), 10, 32); err == nil {
		j.ID = uint32(id)
	}
	if text := field(t.limit); text != "" {
		limit, err := t.time(t.limit, text)
		if err != nil {
			return err
		}
		j.LimitS = wholeSeconds(limit)
	}
	j.User = number(field(t.user))
	if t.user == "" {
		j.User = number(j.Queue) // A virtual cluster is a team: the nearest to a user that such a trace has.
	}
	t.w.Jobs = append(t.w.Jobs, j)
	return nil
}

// time reads a number in the table's unit, or a date and time, which counts from 1970.
func (t *tableReader) time(name, text string) (time.Duration, error) {
	if n, err := strconv.ParseFloat(text, 64); err == nil {
		if n < 0 || math.IsNaN(n) || n*t.unit.Seconds() > 1<<33 {
			return 0, fmt.Errorf("%s is %s, which is no time that a trace can have", name, text)
		}
		return time.Duration(math.Round(n*t.unit.Seconds()*1000)) * time.Millisecond, nil
	}
	for _, layout := range []string{time.RFC3339, time.DateTime} {
		if at, err := time.Parse(layout, text); err == nil {
			return time.Duration(at.UnixMilli()) * time.Millisecond, nil
		}
	}
	return 0, fmt.Errorf("%s is %q; write seconds, or a time such as 2026-01-31 12:00:00", name, text)
}

func wholeSeconds(d time.Duration) uint32 {
	return uint32(min(max(1, (d+time.Second-1)/time.Second), Unlimited-1))
}

// number makes a user id of a name.
func number(name string) uint32 {
	if name == "" {
		return 0
	}
	if n, err := strconv.ParseUint(name, 10, 31); err == nil {
		return uint32(n)
	}
	h := fnv.New32a()
	h.Write([]byte(name))
	return h.Sum32() >> 2
}
