package cli

import (
	"bufio"
	"bytes"
	"encoding/json"
	"fmt"

	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/cmd/internal/spool"
)

// AddJSON adds the elements of a long list for PrintJSONList.
func AddJSON[M proto.Message](list *spool.Records, elements []M) error {
	if err := spool.AddPage(list, elements, nil, func(to []byte, m M) ([]byte, error) { return JSONForm.MarshalAppend(to, m) }); err != nil {
		return fmt.Errorf("encode the response: %w", err)
	}
	return nil
}

// PrintJSONList is PrintJSON for a message whose first field is a long list. That field is empty in rest, and is printed with the
// last count elements of list.
func (a *App) PrintJSONList(rest proto.Message, list *spool.Records, count int) error {
	var text bytes.Buffer
	if err := (&App{Out: &text}).PrintJSON(rest); err != nil {
		return err
	}
	head, tail, _ := bytes.Cut(text.Bytes(), []byte("[]"))
	out := bufio.NewWriterSize(a.Out, writeBytes)
	fmt.Fprintf(out, "%s[", head)
	var indented bytes.Buffer
	left, separator, end := list.Len(), "", ""
	for element := range list.All() {
		if left--; left >= count {
			continue
		}
		indented.Reset()
		if err := json.Indent(&indented, element, "    ", "  "); err != nil {
			return fmt.Errorf("encode the response: %w", err)
		}
		if _, err := fmt.Fprintf(out, "%s\n    %s", separator, indented.Bytes()); err != nil {
			return err
		}
		separator, end = ",", "\n  "
	}
	fmt.Fprintf(out, "%s]%s", end, tail)
	return out.Flush()
}
