package document

import (
	"bufio"
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"iter"
	"maps"
	"slices"

	"github.com/muster-hpc/muster/cmd/internal/spool"
)

// Elements is a long list, whose elements exist only while they are written. It can only be a member of the document itself.
type Elements iter.Seq[any]

// ElementsOf has an object for each row.
func ElementsOf[Row any](rows []Row, object func(Row) Object) Elements {
	return func(yield func(any) bool) {
		for _, row := range rows {
			if !yield(object(row)) {
				return
			}
		}
	}
}

// Spooled has the records, which Append has encoded.
func Spooled(records *spool.Records) Elements {
	return func(yield func(any) bool) {
		for text := range records.All() {
			if !yield(Encoded(text)) {
				return
			}
		}
	}
}

// Style says how a document is written.
type Style struct {
	// Version is one of Versions, and API is "slurm" or "slurmdb".
	Version, API string
	Indent       bool
	EscapeHTML   bool
}

// writeBytes is how much output is gathered before it is written: a little less than a pipe holds.
const writeBytes = 60 << 10

// Write writes a document, and holds one element of its Elements at a time.
func (style Style) Write(to io.Writer, document Object) (err error) {
	if hasDifferences(style.Version, style.API) {
		if document, err = style.convertMembers(document); err != nil {
			return err
		}
		style.EscapeHTML = true // as Convert does
	}
	w := &writer{Style: style, out: bufio.NewWriterSize(to, writeBytes)}
	w.out.WriteByte('{')
	for i, member := range document {
		w.beginItem(i, "  ")
		if err := w.writeMember(member); err != nil {
			return fmt.Errorf("%s: %w", member.Key, err)
		}
	}
	w.breakLine("")
	w.out.WriteByte('}')
	return w.out.Flush()
}

// convertMembers converts all but the Elements, which are converted as they are written.
func (style Style) convertMembers(document Object) (Object, error) {
	values := map[string]any{}
	var others Object
	for _, member := range document {
		if _, isLong := member.Value.(Elements); isLong {
			values[member.Key] = member.Value
		} else {
			others = append(others, member)
		}
	}
	text, err := Append(nil, others)
	if err == nil {
		text, err = Convert(text, style.Version, style.API)
	}
	var converted members
	if err == nil {
		err = json.Unmarshal(text, &converted)
	}
	for name, value := range converted {
		values[name] = Encoded(value)
	}
	var sorted Object
	for _, name := range slices.Sorted(maps.Keys(values)) {
		sorted = append(sorted, Pair{name, values[name]})
	}
	return sorted, err
}

// writer leaves the errors of out to its next Write, or to Flush.
type writer struct {
	Style
	out *bufio.Writer
	// These are reused for each value.
	compact           []byte
	escaped, indented bytes.Buffer
}

func (w *writer) writeMember(member Pair) (err error) {
	fmt.Fprintf(w.out, "%q:", member.Key)
	if w.Indent {
		w.out.WriteByte(' ')
	}
	if elements, isLong := member.Value.(Elements); isLong {
		return w.writeElements(elements, w.API+"."+member.Key)
	}
	if w.compact, err = Append(w.compact[:0], member.Value); err != nil {
		return err
	}
	return w.writeValue(w.compact, "  ")
}

func (w *writer) writeElements(elements Elements, path string) (err error) {
	w.out.WriteByte('[')
	count := 0
	for element := range elements {
		if w.compact, err = Append(w.compact[:0], element); err != nil {
			return err
		}
		text, err := Convert(w.compact, w.Version, path)
		if err != nil {
			return err
		}
		w.beginItem(count, "    ")
		if err := w.writeValue(text, "    "); err != nil {
			return err
		}
		count++
	}
	if count > 0 {
		w.breakLine("  ")
	}
	return w.out.WriteByte(']')
}

func (w *writer) writeValue(text []byte, margin string) error {
	if w.EscapeHTML {
		w.escaped.Reset()
		json.HTMLEscape(&w.escaped, text)
		text = w.escaped.Bytes()
	}
	if w.Indent {
		w.indented.Reset()
		if err := json.Indent(&w.indented, text, margin, "  "); err != nil {
			return err
		}
		text = w.indented.Bytes()
	}
	_, err := w.out.Write(text)
	return err
}

func (w *writer) beginItem(index int, margin string) {
	if index > 0 {
		w.out.WriteByte(',')
	}
	w.breakLine(margin)
}

func (w *writer) breakLine(margin string) {
	if w.Indent {
		w.out.WriteString("\n" + margin)
	}
}
