package spool

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
)

type testRow struct {
	id     int
	name   string
	number int64
}

func (r testRow) String() string {
	return fmt.Sprintf("%d %q %d%s\n", r.id, r.name, r.number, strings.Repeat(".", 2000))
}

func TestRecordsOfAllPagesAreSortedStablyAndHeldCompressed(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	rows := make([]testRow, 5000)
	for i := range rows {
		rows[i] = testRow{i, []string{"", "a", "ab", "b", "é"}[random.IntN(5)], random.Int64N(600) - 300}
	}
	sortKey := func(key Key, r testRow) Key {
		key = key.Text(r.name)
		key.ReverseFrom(0)
		return key.Number(r.number)
	}
	var records Records
	for page := range slices.Chunk(rows, 2400) {
		if err := AddPage(&records, page, sortKey, func(to []byte, r testRow) ([]byte, error) { return fmt.Append(to, r), nil }); err != nil {
			t.Fatal(err)
		}
	}

	slices.SortStableFunc(rows, func(a, b testRow) int { return cmp.Or(cmp.Compare(b.name, a.name), cmp.Compare(a.number, b.number)) })
	var got, want strings.Builder
	for _, r := range rows {
		want.WriteString(r.String())
	}
	if err := records.Print(&got, nil); err != nil || got.String() != want.String() {
		t.Errorf("the records differ from the sorted rows; error %v", err)
	}
	if page := records.pages[0]; page.plain.Len()+page.compressed.Len() > int(page.Size())/3 || page.compressor != nil {
		t.Errorf("a page of %d bytes holds %d plain and %d compressed ones", page.Size(), page.plain.Len(), page.compressed.Len())
	}
}
