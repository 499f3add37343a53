package spool

import (
	"bufio"
	"cmp"
	"io"
	"iter"
	"slices"
	"strings"
)

// writeBytes is how much output is gathered before it is written: a little less than a pipe holds.
const writeBytes = 60 << 10

// Records are the formatted rows of a listing. The zero value has none.
type Records struct {
	// Invariant: each page has its records in the order of compareEntries, so all pages can be read front to back at once.
	pages   []*Buffer
	entries []entry
}

type entry struct {
	key string
	// arrival counts the rows that were added before this one.
	arrival    int
	page, size int32
}

func compareEntries(a, b entry) int {
	return cmp.Or(strings.Compare(a.key, b.key), cmp.Compare(a.arrival, b.arrival))
}

// AddPage formats rows, and keeps none of them. Both functions append to their first argument. Without sortKey, rows keep their order.
func AddPage[Row any](r *Records, rows []Row, sortKey func(Key, Row) Key, format func([]byte, Row) ([]byte, error)) (err error) {
	first := len(r.entries)
	r.entries = slices.Grow(r.entries, len(rows))
	var key Key
	for i, row := range rows {
		if sortKey != nil {
			key = sortKey(key[:0], row)
		}
		r.entries = append(r.entries, entry{key: string(key), arrival: first + i, page: int32(len(r.pages))})
	}
	added := r.entries[first:]
	slices.SortFunc(added, compareEntries)
	page := &Buffer{}
	r.pages = append(r.pages, page)
	defer page.finish()
	var text []byte
	for i := range added {
		if text, err = format(text[:0], rows[added[i].arrival-first]); err != nil {
			return err
		}
		added[i].size = int32(len(text))
		_, _ = page.Write(text)
	}
	return nil
}

// Len is the number of records.
func (r *Records) Len() int { return len(r.entries) }

// All yields the records by their keys, and those with equal keys as they were added. A record is valid until the next one is yielded.
func (r *Records) All() iter.Seq[[]byte] {
	return func(yield func([]byte) bool) {
		slices.SortFunc(r.entries, compareEntries)
		readers := make([]io.Reader, len(r.pages))
		for i, page := range r.pages {
			readers[i] = page.Reader()
		}
		var text []byte
		for _, e := range r.entries {
			text = slices.Grow(text[:0], int(e.size))[:e.size]
			if _, err := io.ReadFull(readers[e.page], text); err != nil {
				panic("spool: a page lacks what was written to it: " + err.Error())
			}
			if !yield(text) {
				return
			}
		}
	}
}

// Print writes a header and then the records, in the order of All.
func (r *Records) Print(to io.Writer, header []byte) error {
	out := bufio.NewWriterSize(to, writeBytes)
	_, _ = out.Write(header) // later calls repeat the error
	for text := range r.All() {
		if _, err := out.Write(text); err != nil {
			return err
		}
	}
	return out.Flush()
}
