package jobs

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/muster-hpc/muster/cmd/muster/internal/cli"
	"github.com/muster-hpc/muster/cmd/muster/internal/describe"
	"github.com/muster-hpc/muster/cmd/muster/internal/jobselect"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/notation"
	"github.com/muster-hpc/muster/rpc/client"
	"github.com/muster-hpc/muster/rpc/jobreport"
)

// maxCellRunes keeps one long value from widening every row of a table.
const maxCellRunes = 120

// elementOutputs is a row of an array's table; its JSON form is what --json prints.
type elementOutputs struct {
	Job     string                     `json:"job"`
	State   string                     `json:"state"`
	Outputs map[string]json.RawMessage `json:"outputs"`
}

func fetchArrayOutputs(ctx context.Context, api *client.Client, records []jobselect.Record, unfinished bool) ([]elementOutputs, error) {
	return jobselect.MapRecords(ctx, records, func(ctx context.Context, r jobselect.Record) (elementOutputs, error) {
		row := elementOutputs{Job: jobreport.Name(r.Job), State: describe.JobState(r.Job), Outputs: map[string]json.RawMessage{}}
		if r.Job.Status.Attempt == 0 {
			return row, nil
		}
		request := &apiv1.GetOutputsRequest{JobId: r.Job.Status.ArrayJobId, ArrayIndex: new(r.Indexes.First()), Unfinished: unfinished}
		answer, err := api.Jobs().GetOutputs(ctx, request)
		if err != nil || len(answer.Json) == 0 {
			return row, err
		}
		return row, json.Unmarshal(answer.Json, &row.Outputs)
	})
}

// printArrayOutputs prints all keys unless some are given. order is a key, with "-" before it for the highest value first, or empty.
func printArrayOutputs(a *cli.App, rows []elementOutputs, keys []string, order string) error {
	published := map[string]json.RawMessage{}
	for _, row := range rows {
		maps.Copy(published, row.Outputs)
	}
	all := slices.Sorted(maps.Keys(published))
	sortKey, isDescending := strings.CutPrefix(order, "-")
	for _, key := range append([]string{sortKey}, keys...) {
		if key != "" && published[key] == nil {
			return fmt.Errorf("no element has published %q; the keys so far: %s", key, cmp.Or(strings.Join(all, ", "), "none"))
		}
	}
	slices.SortStableFunc(rows, func(x, y elementOutputs) int {
		return compareValues(x.Outputs[sortKey], y.Outputs[sortKey], isDescending)
	})
	if len(keys) == 0 {
		keys = all
	}
	if a.JSON {
		for _, row := range rows {
			maps.DeleteFunc(row.Outputs, func(key string, _ json.RawMessage) bool { return !slices.Contains(keys, key) })
		}
		return a.PrintValue(map[string]any{"elements": rows})
	}
	t := cli.Table{Paint: cli.PaintStates(1), Header: []string{"JOB", "STATE"}}
	for _, key := range keys {
		t.Header = append(t.Header, notation.Printable(key))
	}
	for _, row := range rows {
		cells := []string{row.Job, row.State}
		for _, key := range keys {
			cells = append(cells, formatCell(row.Outputs[key]))
		}
		t.Add(cells...)
	}
	t.Write(a.Out, a.Colour)
	return nil
}

// compareValues puts numbers first, then other values, then missing ones, in either direction: a trial that has published "nan"
// is never the best.
func compareValues(x, y json.RawMessage, isDescending bool) int {
	classify := func(value json.RawMessage) (class int, number float64) {
		if value == nil {
			return 2, 0
		}
		// `muster output set loss=0.250` publishes a string.
		number, err := strconv.ParseFloat(strings.Trim(string(value), `"`), 64)
		if err != nil || math.IsNaN(number) {
			return 1, 0
		}
		return 0, number
	}
	classX, numberX := classify(x)
	classY, numberY := classify(y)
	order := cmp.Or(cmp.Compare(numberX, numberY), slices.Compare(x, y))
	if isDescending {
		order = -order
	}
	return cmp.Or(cmp.Compare(classX, classY), order)
}

func formatCell(value json.RawMessage) string {
	text := cmp.Or(string(value), "-")
	_ = json.Unmarshal(value, &text) // Only a string is unquoted.
	if runes := []rune(text); len(runes) > maxCellRunes {
		return string(runes[:maxCellRunes]) + "…"
	}
	return text
}
