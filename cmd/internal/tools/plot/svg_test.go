package plot

import (
	"encoding/xml"
	"errors"
	"io"
	"math"
	"strings"
	"testing"
)

// wellFormed reads a document to its end.
func wellFormed(t *testing.T, name, text string) {
	t.Helper()
	d := xml.NewDecoder(strings.NewReader(text))
	for {
		if _, err := d.Token(); errors.Is(err, io.EOF) {
			return
		} else if err != nil {
			t.Fatalf("%s: %v\n%s", name, err, text)
		}
	}
}

func TestPicturesAreWellFormedWhateverIsDrawn(t *testing.T) {
	for name, panels := range map[string][]Panel{
		"nothing":    nil,
		"empty area": {{Title: "a <b> & c"}},
		"area":       {{Title: "used", Points: []Point{{0, 0}, {10, .5}, {20, 2}}, Top: 1, Percent: true, Right: 20}},
		"zero":       {{Title: "zero", Points: []Point{{0, 0}, {1, 0}}, Right: 1}},
		"cells":      {{Title: "jobs", Cells: [][]int{{-1, 0, 0, 17}, {3, 3, 3, 3}}, Left: 86400, Right: 3 * 86400}},
		"no cells":   {{Title: "jobs", Cells: [][]int{}}},
		"years":      {{Title: "long", Points: []Point{{0, 1}, {1e9, 1}}, Right: 1e9}},
	} {
		text := Picture(panels)
		wellFormed(t, name, text)
		if strings.Contains(text, "NaN") || strings.Contains(text, "Inf") {
			t.Errorf("%s: %s", name, text)
		}
	}
}

func TestNeighboursOfOneColourAreOneBox(t *testing.T) {
	text := Picture([]Panel{{Title: "jobs", Cells: [][]int{{1, 1, 1, -1, 9}}, Right: 1}})
	if n := strings.Count(text, "v300h-"); n != 2 {
		t.Errorf("%d boxes, want 2: %s", n, text)
	}
	if strings.Count(text, `<path class="c1"`) != 1 {
		t.Error("boxes of one colour are not one path")
	}
}

func TestAnAxisEndsAtARoundNumber(t *testing.T) {
	for v, want := range map[float64]float64{1: 1, 1.1: 2, 30: 50, 77: 100, .3: .5} {
		if got := round125(v); math.Abs(got-want) > 1e-9 {
			t.Errorf("%v: %v, want %v", v, got, want)
		}
	}
}

func TestAPageNeedsNothingElse(t *testing.T) {
	page := Page("CTC & others", [][2]string{{"wait", "<1 s"}}, Picture(nil))
	for _, bad := range []string{"http://", "https://", "<script", "src=", "<1 s"} {
		if strings.Contains(strings.ReplaceAll(page, `xmlns="http://www.w3.org/2000/svg"`, ""), bad) {
			t.Errorf("the page contains %s", bad)
		}
	}
}
