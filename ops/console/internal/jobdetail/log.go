package jobdetail

import (
	"cmp"
	"errors"
	"fmt"
	"hash/crc32"
	"slices"
	"strconv"
	"strings"

	"connectrpc.com/connect/v2"
	g "maragu.dev/gomponents"
	h "maragu.dev/gomponents/html"

	"github.com/muster-hpc/muster/ops/console/internal/page"
	"github.com/muster-hpc/muster/ops/console/internal/ui"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/muster/api/v1/apiv1connect"
	"github.com/muster-hpc/muster/rpc/errdetail"
)

// Parameters that choose the output.
const (
	attemptParameter = "attempt"
	stepParameter    = "step"
	rankParameter    = "rank"
	streamParameter  = "stream"
	// offsetParameter and shownParameter are the position of a browser that follows the output: the next byte, and a checksum of the
	// unfinished line that it shows.
	offsetParameter = "offset"
	shownParameter  = "shown"
)

// Bounds of the output that is sent to a browser.
const (
	tailLines     = 500
	maxPieceBytes = 256 << 10
	// maxBacklogBytes is how far the browser may fall behind before it skips to the end.
	maxBacklogBytes = 2 << 20
)

func (v *view) outputLink(step *apiv1.Step, rank uint32, isStderr bool) string {
	stream := ""
	if isStderr {
		stream = "stderr"
	}
	return v.link(attemptParameter, fmt.Sprint(step.Attempt), stepParameter, stepWord(step.Id), rankParameter, fmt.Sprint(rank), streamParameter, stream) + "#output"
}

// output is the choice of a stream, and the element that the script fills from followLog.
func (v *view) output() g.Node {
	const title = "Output"
	if page.IsDenied(v.ledgerErr) { // the API has one rule for checkpoints and output
		return ui.Section(title, h.ID("output"), unavailable("output", v.ledgerErr))
	}
	query, attempt := v.request.Query(), fmt.Sprint(v.stepsAttempt)
	attempts := []ui.Option{{Label: "Latest"}}
	for _, a := range slices.Backward(lastOf(v.Attempts, maxAttempts)) {
		attempts = append(attempts, ui.Option{Value: fmt.Sprint(a.Number), Label: fmt.Sprint(a.Number)})
	}
	step, rank, stream := query.Get(stepParameter), cmp.Or(query.Get(rankParameter), "0"), query.Get(streamParameter)
	form := ui.Filters(v.path+"#output",
		ui.SelectField("Attempt", attemptParameter, query.Get(attemptParameter), attempts...), ui.SelectField("Step", stepParameter, step, v.stepOptions(step)...),
		ui.TextField("Rank", rankParameter, rank, g.Attr("inputmode", "numeric"), h.Pattern("[0-9]*")),
		ui.SelectField("Stream", streamParameter, stream, ui.Option{Label: "stdout"}, ui.Option{Value: "stderr", Label: "stderr"}))
	source := ui.WithQuery(ui.JobURL(v.Job.Id)+"/log", nil, attemptParameter, attempt, stepParameter, step, rankParameter, rank, streamParameter, stream)
	return ui.Section(title, h.ID("output"), form,
		h.Pre(h.ID("log-"+checksum(source)), h.Class("job-log"), h.TabIndex("0"), h.Aria("label", "Output"), g.Attr("data-follow", source)))
}

// stepOptions includes the chosen step even if it is older than the listed ones, so that the form names the output that is shown.
func (v *view) stepOptions(chosen string) []ui.Option {
	options := []ui.Option{{Label: "Job output"}}
	for _, step := range v.Steps {
		label := fmt.Sprintf("%s: %s (%s)", stepWord(step.Id), step.Spec.GetName(), ui.Count(step.NumTasks, "task"))
		options = append(options, ui.Option{Value: stepWord(step.Id), Label: label})
	}
	if !slices.ContainsFunc(options, func(option ui.Option) bool { return option.Value == chosen }) {
		options = append(options, ui.Option{Value: chosen, Label: chosen})
	}
	return options
}

func checksum(text string) string { return fmt.Sprintf("%x", crc32.ChecksumIEEE([]byte(text))) }

func parseLogRequest(r *page.Request) (*apiv1.ReadLogRequest, error) {
	query := r.Query()
	id, idErr := parseNumber(r.PathValue("id"))
	attempt, attemptErr := parseNumber(cmp.Or(query.Get(attemptParameter), "0"))
	rank, rankErr := parseNumber(cmp.Or(query.Get(rankParameter), "0"))
	step, stepErr := parseNumber(strings.Replace(cmp.Or(query.Get(stepParameter), "0"), "batch", fmt.Sprint(uint32(batchStep)), 1))
	offset, offsetErr := strconv.ParseUint(cmp.Or(query.Get(offsetParameter), "0"), 10, 64)
	if errors.Join(idErr, attemptErr, rankErr, stepErr, offsetErr) != nil {
		return nil, page.BadRequest("the job, attempt, step, rank and offset must be numbers")
	}
	request := &apiv1.ReadLogRequest{
		JobId: id, Attempt: attempt, Rank: rank, Stderr: query.Get(streamParameter) == "stderr", Offset: offset, MaxBytes: maxPieceBytes, Raw: true,
	}
	if query.Get(stepParameter) != "" {
		request.StepId = &step
	}
	if !query.Has(offsetParameter) {
		request.TailLines = tailLines
	}
	return request, nil
}

// logUpdate is what a browser appends to the output.
type logUpdate struct {
	// note precedes the lines.
	note, lines string
	// provisional replaces the previous update's: an unfinished line, or why nothing can be read.
	provisional string
	// offset is where the next read begins; empty means at the last lines.
	offset         string
	isEnd, hasMore bool
}

func followLog(r *page.Request) (page.Response, error) {
	update := readLog(r)
	shown := checksum(update.provisional)
	next := ui.WithQuery(r.HTTP.URL.Path, r.Query(), offsetParameter, update.offset, shownParameter, shown)
	hasChanged := update.note != "" || update.lines != "" || shown != r.Query().Get(shownParameter)
	return page.Response{Fragment: true, Body: h.Div(
		g.If(!update.isEnd, g.Attr("data-follow", next)), g.If(update.hasMore, g.Attr("data-more")),
		g.If(update.note != "", ui.Muted(update.note+"\n")), g.If(update.lines != "", h.Span(g.Text(update.lines))),
		g.If(hasChanged, h.Span(h.Class("job-provisional"), g.Text(update.provisional))),
	)}, nil
}

func readLog(r *page.Request) logUpdate {
	request, err := parseLogRequest(r)
	if err != nil {
		return logUpdate{note: sentence(errdetail.Sentence(err)), isEnd: true}
	}
	piece, err := apiv1connect.NewLogServiceClient(r.API).ReadLog(r.Context(), request)
	if err != nil {
		isLasting := page.IsDenied(err) || connect.CodeOf(err) == connect.CodeInvalidArgument
		return logUpdate{provisional: sentence(errdetail.Sentence(err)), offset: r.Query().Get(offsetParameter), isEnd: isLasting}
	}
	isFirst := request.TailLines > 0
	if isFirst && piece.Size == 0 && piece.GetEnd() {
		return logUpdate{note: "There is no output.", isEnd: true}
	}
	if isFirst && piece.Size == 0 {
		return logUpdate{provisional: "No output yet."}
	}
	end := piece.Offset + uint64(len(piece.Data))
	if !isFirst && piece.Size > end+maxBacklogBytes {
		return logUpdate{hasMore: true}
	}
	lines, unfinished, consumed := splitOutput(piece.Data, piece.GetEnd())
	update := logUpdate{
		lines: lines, provisional: unfinished, offset: fmt.Sprint(piece.Offset + uint64(consumed)),
		isEnd: piece.GetEnd(), hasMore: piece.Size > end && consumed > 0,
	}
	if piece.Offset > request.Offset {
		update.note = "[Some output is left out here. muster logs prints all that is kept.]"
	} else if piece.Offset < request.Offset {
		update.note = "[The file was truncated.]"
	}
	return update
}
