package ui

import (
	"bytes"
	"cmp"
	"fmt"
	"io"

	g "maragu.dev/gomponents"
)

// jobName is the text of a JobLink.
type jobName uint32

// draft is a rendered page that lacks the names of jobs.
type draft struct {
	bytes.Buffer
	// ids are the jobs, and offsets the places of their names.
	ids     []uint32
	offsets []int
}

// Render leaves a gap in a draft, and writes the id elsewhere.
func (id jobName) Render(w io.Writer) error {
	if d, isDraft := w.(*draft); isDraft {
		d.ids, d.offsets = append(d.ids, uint32(id)), append(d.offsets, d.Len())
		return nil
	}
	_, err := fmt.Fprint(w, uint32(id))
	return err
}

// NameJobs gives each JobLink of a page the name that lookUp returns, or else its id. Most answers of the API have only ids, and
// this way a page asks once for all its names.
func NameJobs(body g.Node, lookUp func(ids []uint32) map[uint32]string) (g.Node, error) {
	var d draft
	if err := (g.Group{body}).Render(&d); err != nil {
		return nil, err
	}
	var names map[uint32]string
	if len(d.ids) > 0 {
		names = lookUp(d.ids)
	}
	var parts g.Group
	markup, from := d.String(), 0
	for i, id := range d.ids {
		parts = append(parts, g.Raw(markup[from:d.offsets[i]]), g.Text(cmp.Or(names[id], fmt.Sprint(id))))
		from = d.offsets[i]
	}
	return append(parts, g.Raw(markup[from:])), nil
}
