package replay

import (
	"bufio"
	"cmp"
	"encoding/csv"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/muster-hpc/muster/proto/lazyregexp"
	"github.com/muster-hpc/muster/sched/simulate"
	"github.com/muster-hpc/muster/sched/simulate/trace"
)

const sacctAdvice = "export it with: sacct -a -X -D -P -S START -o JobID,User,Account,Partition,Submit,Eligible,Start,Elapsed,Timelimit,AllocTRES"

// freeTextColumns may hold the delimiter or a line break, which sacct does not escape.
var freeTextColumns = []string{"jobname", "constraints", "comment", "admincomment", "systemcomment", "submitline", "workdir", "extra", "stdout", "stderr"}

// maxBrokenLines bounds the lines of one record.
const maxBrokenLines = 100

// sacctHeader has the names of the columns in lower case.
type sacctHeader struct {
	delimiter string
	names     []string
}

// readSacctHeader returns nil for any other line.
func readSacctHeader(line string) *sacctHeader {
	for _, delimiter := range []string{"|", "\t", ";", ","} {
		h := &sacctHeader{delimiter: delimiter}
		for _, name := range h.split(strings.ToLower(strings.TrimPrefix(line, "\ufeff"))) {
			h.names = append(h.names, strings.TrimSpace(name))
		}
		if len(h.names) > 1 && h.has("jobid", "jobidraw") {
			return h
		}
	}
	return nil
}

func (h *sacctHeader) has(names ...string) bool {
	return slices.ContainsFunc(names, func(name string) bool { return slices.Contains(h.names, name) })
}

// split honours quotes, which spreadsheets add. sacct itself prints a name's quotes as they are, so with its own
// delimiter they count only if that gives each column one field.
func (h *sacctHeader) split(line string) []string {
	if strings.Contains(line, `"`) {
		table := csv.NewReader(strings.NewReader(line))
		table.Comma = rune(h.delimiter[0])
		fields, err := table.Read()
		fitsHeader := h.names == nil || len(fields) == len(h.names)
		if err == nil && (fitsHeader || h.delimiter != "|") {
			return fields
		}
	}
	return strings.Split(line, h.delimiter)
}

func (h *sacctHeader) check() error {
	for _, needed := range [][]string{{"submit", "eligible"}, {"start"}, {"elapsed", "elapsedraw", "end"}, {"alloctres", "reqtres", "alloccpus", "ncpus", "reqcpus"}} {
		if !h.has(needed...) {
			return fmt.Errorf("the table has no column %s; %s", strings.Join(needed, " or "), sacctAdvice)
		}
	}
	return nil
}

var momentShape = lazyregexp.New(`^(\d{4}-\d\d-\d\d.*|\d{9,}|Unknown|None)$`)

// columnShapes tell where the columns of a record with surplus fields lie.
var columnShapes = map[string]*lazyregexp.Regexp{
	"jobid": sacctID, "submit": momentShape, "eligible": momentShape, "start": momentShape, "end": momentShape,
	"elapsed": lazyregexp.New(`^[\d:-]+$`), "alloctres": lazyregexp.New(`^$|=`), "uid": lazyregexp.New(`^\d*$`),
	"timelimit": lazyregexp.New(`^([\d:-]+:\d\d|UNLIMITED|Partition_Limit|INVALID|)$`),
}

func (h *sacctHeader) parse(fields []string) (sacctJob, error) {
	row := fields
	if len(fields) > len(h.names) {
		if row = h.align(0, fields, map[[2]int]bool{}); row == nil {
			return sacctJob{}, fmt.Errorf("it has %d fields, and the header %d", len(fields), len(h.names))
		}
	}
	return sacctRow{h, row}.parse()
}

// align returns one field for each column from the given one on, or nil. Columns of free text take the surplus, the earliest as much as fits.
func (h *sacctHeader) align(column int, fields []string, tried map[[2]int]bool) []string {
	place, surplus := [2]int{column, len(fields)}, len(fields)-len(h.names[column:])
	if len(fields) == 0 {
		return []string{}
	}
	if column == len(h.names) || tried[place] {
		return nil
	}
	tried[place] = true
	if shape := columnShapes[h.names[column]]; shape != nil && !shape.MatchString(strings.TrimSpace(fields[0])) {
		return nil
	}
	if !slices.Contains(freeTextColumns, h.names[column]) {
		surplus = 0
	}
	for taken := surplus; taken >= 0; taken-- {
		if rest := h.align(column+1, fields[1+taken:], tried); rest != nil {
			return append([]string{fields[0]}, rest...)
		}
	}
	return nil
}

// sacctReader collects the runs of jobs. Exports of several periods may be joined, and overlap.
type sacctReader struct {
	header *sacctHeader
	jobs   []sacctJob
	// places has the index of each run, by job id and start.
	places       map[string]int
	neverStarted map[string]bool
	steps        int
	unreadable   int
	firstFailure error
}

func readSacct(in io.Reader, c *simulate.Cluster) (*trace.Workload, error) {
	r := &sacctReader{places: map[string]int{}, neverStarted: map[string]bool{}}
	lines := bufio.NewScanner(in)
	lines.Buffer(nil, 1<<20)
	var unfinished []string
	for number := 1; lines.Scan(); number++ {
		line := lines.Text()
		if header := readSacctHeader(line); header != nil {
			if err := header.check(); err != nil {
				return nil, err
			}
			r.header, unfinished = header, nil
			continue
		}
		if r.header == nil || strings.Trim(line, " "+r.header.delimiter) == "" && unfinished == nil {
			continue
		}
		if len(r.header.split(line)) >= len(r.header.names) || len(unfinished) == maxBrokenLines {
			r.skip(unfinished, number-1)
			unfinished = nil
		}
		unfinished = append(unfinished, line)
		if fields := r.header.split(strings.Join(unfinished, " ")); len(fields) >= len(r.header.names) {
			r.take(fields, number)
			unfinished = nil
		}
	}
	r.skip(unfinished, 0)
	if err := lines.Err(); err != nil {
		return nil, err
	}
	return r.workload(c)
}

// skip counts the beginning of a record that is never completed. Line 0 is the last.
func (r *sacctReader) skip(unfinished []string, number int) {
	if unfinished != nil {
		r.fail(number, errors.New("it has fewer fields than the header"))
	}
}

func (r *sacctReader) fail(number int, err error) {
	place := fmt.Sprint("line ", number)
	if number == 0 {
		place = "the last line"
	}
	r.unreadable++
	r.firstFailure = cmp.Or(r.firstFailure, fmt.Errorf("%s: %w", place, err))
}

func (r *sacctReader) take(fields []string, number int) {
	job, err := r.header.parse(fields)
	key := fmt.Sprint(job.id, " ", job.start.Unix())
	switch place, isKnown := r.places[key]; {
	case err != nil:
		r.fail(number, err)
	case job.isStep:
		r.steps++
	case job.start.IsZero():
		r.neverStarted[job.id] = true
	case !isKnown:
		r.places[key], r.jobs = len(r.jobs), append(r.jobs, job)
	case job.run > r.jobs[place].run: // It still ran at the earlier export.
		r.jobs[place] = job
	}
}

func (r *sacctReader) workload(c *simulate.Cluster) (*trace.Workload, error) {
	if r.unreadable > len(r.jobs)/2 {
		return nil, fmt.Errorf("%d records cannot be read; %w", r.unreadable, r.firstFailure)
	}
	if len(r.jobs) == 0 && r.steps > 0 {
		return nil, errors.New("the only runs have ids such as 17.0, which name steps; " + sacctAdvice)
	}
	unit := trace.CPU
	if c.Units(trace.GPU) > 0 && slices.ContainsFunc(r.jobs, func(j sacctJob) bool { return j.gpus > 0 }) {
		unit = trace.GPU
	}
	numbers := map[string]uint32{}
	var jobs []trace.Job
	for i, j := range r.jobs {
		delete(r.neverStarted, j.id)
		jobs = append(jobs, j.toTrace(uint32(i+1), unit, c, numbers))
	}
	w, err := trace.New(unit, jobs)
	if len(r.neverStarted) > 0 {
		w.Notes = append(w.Notes, fmt.Sprintf("%d records never started, and were left out", len(r.neverStarted)))
	}
	if slices.ContainsFunc(r.jobs, func(j sacctJob) bool { return j.hasDayNumbers }) {
		w.Notes = append(w.Notes, "times were read as a spreadsheet's numbers of days, which may be rounded; sacct's own output is exact")
	}
	if r.unreadable > 0 {
		w.Notes = append(w.Notes, fmt.Sprintf("%d records cannot be read, and were left out; %v", r.unreadable, r.firstFailure))
	}
	return w, err
}
