package plot

import (
	"fmt"
	"html"
	"math"
	"strconv"
	"strings"
)

// Panel is one chart of a Picture. They stand below each other over the same width.
type Panel struct {
	// Title is what is shown, with its unit.
	Title string
	// Points is an area that they bound from above, in order of x. Top is the highest value of the axis; 0 means that of the points.
	Points []Point
	Top    float64
	// Percent writes the values of the axis as percent.
	Percent bool
	// Cells is a grid of colours instead, by row and column: -1 is empty, other numbers take one of a few colours.
	Cells [][]int
	// Left and Right are the times of its ends in seconds, for the axis below it.
	Left, Right float64
}

// Measures of a picture in pixels.
const (
	pictureWidth = 860
	marginLeft   = 56
	marginRight  = 12
	areaHeight   = 120
	gridHeight   = 300
	titleHeight  = 26
	axisHeight   = 30
	inner        = pictureWidth - marginLeft - marginRight
	// colours is how many there are for cells.
	colours = 8
)

// pictureStyle has the colours for light and dark. Those of cells differ in lightness too, so that neighbours can be told apart without seeing colours.
const pictureStyle = `<style>
text{font:12px system-ui,sans-serif;fill:#3d444d}.t{font-weight:600}.g{stroke:#d1d9e0;fill:none}.a{fill:#0969da;fill-opacity:.55}
.c0{fill:#0b5cad}.c1{fill:#e07b00}.c2{fill:#2c9f6b}.c3{fill:#b5446e}.c4{fill:#7fb7e6}.c5{fill:#6b4fa1}.c6{fill:#c9a400}.c7{fill:#7a8794}
@media(prefers-color-scheme:dark){text{fill:#c9d1d9}.g{stroke:#3d444d}.a{fill:#4493f8}
.c0{fill:#3f8fe0}.c1{fill:#f0a04b}.c2{fill:#4cc38a}.c3{fill:#e07a9f}.c4{fill:#a8d1f2}.c5{fill:#9f86d6}.c6{fill:#e3c64a}.c7{fill:#98a4b0}}
</style>`

// Picture draws panels as an SVG document that needs nothing else, readable on light and dark ground.
func Picture(panels []Panel) string {
	var body strings.Builder
	y := 0
	for i := range panels {
		p := &panels[i]
		height := areaHeight
		if p.Cells != nil {
			height = gridHeight
		}
		fmt.Fprintf(&body, `<text class="t" x="%d" y="%d">%s</text>`, marginLeft, y+17, html.EscapeString(p.Title))
		fmt.Fprintf(&body, `<g transform="translate(%d,%d)">`, marginLeft, y+titleHeight)
		if p.Cells != nil {
			p.drawCells(&body, height)
		} else {
			p.drawArea(&body, height)
		}
		p.drawTime(&body, height)
		body.WriteString("</g>\n")
		y += titleHeight + height + axisHeight
	}
	return fmt.Sprintf("<svg xmlns=\"http://www.w3.org/2000/svg\" viewBox=\"0 0 %d %d\" role=\"img\">%s\n%s</svg>\n", pictureWidth, y, pictureStyle, body.String())
}

// short writes a coordinate with one decimal at most.
func short(v float64) string { return strconv.FormatFloat(math.Round(v*10)/10, 'f', -1, 64) }

func (p *Panel) drawArea(b *strings.Builder, height int) {
	top := p.Top
	for _, q := range p.Points {
		if p.Top == 0 {
			top = max(top, q.Y)
		}
	}
	if top <= 0 {
		top = 1
	}
	if p.Top == 0 {
		top = round125(top)
	}
	for _, part := range []float64{0, .5, 1} {
		label := short(top * part)
		if p.Percent {
			label = short(100*top*part) + " %"
		}
		y := float64(height) * (1 - part)
		fmt.Fprintf(b, `<path class="g" d="M0 %sH%d"/><text x="-6" y="%s" text-anchor="end">%s</text>`, short(y), inner, short(y+4), label)
	}
	if len(p.Points) == 0 || p.Right <= p.Left {
		return
	}
	at := func(x float64) string { return short((x - p.Left) / (p.Right - p.Left) * inner) }
	fmt.Fprintf(b, `<path class="a" d="M%s %d`, at(p.Points[0].X), height)
	for _, q := range p.Points {
		fmt.Fprintf(b, "L%s %s", at(q.X), short(float64(height)*(1-min(1, max(0, q.Y/top)))))
	}
	fmt.Fprintf(b, `L%s %dZ"/>`, at(p.Points[len(p.Points)-1].X), height)
}

// round125 is the next of 1, 2, 5, 10, 20, …
func round125(v float64) float64 {
	for unit := math.Pow(10, math.Floor(math.Log10(v))); ; unit *= 10 {
		for _, step := range []float64{1, 2, 5} {
			if step*unit >= v {
				return step * unit
			}
		}
	}
}

// drawCells draws neighbours of one colour in a row as one box, and all boxes of a colour as one path.
func (p *Panel) drawCells(b *strings.Builder, height int) {
	fmt.Fprintf(b, `<path class="g" d="M0 0H%dV%dH0Z"/>`, inner, height)
	if len(p.Cells) == 0 || len(p.Cells[0]) == 0 {
		return
	}
	wide, high := float64(inner)/float64(len(p.Cells[0])), float64(height)/float64(len(p.Cells))
	var paths [colours]strings.Builder
	for row, cells := range p.Cells {
		for from := 0; from < len(cells); {
			to := from + 1
			for to < len(cells) && cells[to] == cells[from] {
				to++
			}
			if c := cells[from]; c >= 0 {
				fmt.Fprintf(&paths[c%colours], "M%s %sh%sv%sh-%sz", short(float64(from)*wide), short(float64(row)*high), short(float64(to-from)*wide-.3), short(high),
					short(float64(to-from)*wide-.3))
			}
			from = to
		}
	}
	for i := range paths {
		if paths[i].Len() > 0 {
			fmt.Fprintf(b, `<path class="c%d" d="%s"/>`, i, paths[i].String())
		}
	}
}

// steps are the distances between marks of a time axis in seconds, and the unit in which they are written.
var steps = []struct {
	every, unit float64
	name        string
}{
	{60, 60, "min"}, {300, 60, "min"}, {900, 60, "min"}, {3600, 3600, "h"}, {3 * 3600, 3600, "h"}, {6 * 3600, 3600, "h"}, {86400, 86400, "d"},
	{2 * 86400, 86400, "d"}, {7 * 86400, 86400, "d"}, {30 * 86400, 86400, "d"}, {100 * 86400, 86400, "d"}, {200 * 86400, 86400, "d"},
	{1000 * 86400, 86400, "d"},
}

// marksMost is how many marks an axis has at most.
const marksMost = 12

func (p *Panel) drawTime(b *strings.Builder, height int) {
	if p.Right <= p.Left {
		return
	}
	step := steps[len(steps)-1]
	for _, s := range steps {
		if (p.Right-p.Left)/s.every <= marksMost {
			step = s
			break
		}
	}
	for at := math.Ceil(p.Left/step.every) * step.every; at <= p.Right; at += step.every {
		x := (at - p.Left) / (p.Right - p.Left) * inner
		fmt.Fprintf(b, `<path class="g" d="M%s %dv5"/><text x="%s" y="%d" text-anchor="middle">%s %s</text>`, short(x), height, short(x), height+18,
			short(at/step.unit), step.name)
	}
}

// Page is a self-contained HTML document: a title, a table of facts, and a picture.
func Page(title string, facts [][2]string, picture string) string {
	var b strings.Builder
	fmt.Fprintf(&b, `<!doctype html><html lang="en"><meta charset="utf-8"><meta name="viewport" content="width=device-width"><title>%s</title>
<style>:root{color-scheme:light dark}body{font:15px/1.5 system-ui,sans-serif;max-width:900px;margin:2em auto;padding:0 1em}
table{border-collapse:collapse;margin:1em 0}td{padding:.15em 1.2em .15em 0;vertical-align:top}td+td{font-variant-numeric:tabular-nums}</style>
<h1>%s</h1>
<table>`, html.EscapeString(title), html.EscapeString(title))
	for _, f := range facts {
		fmt.Fprintf(&b, "<tr><td>%s</td><td>%s</td></tr>\n", html.EscapeString(f[0]), html.EscapeString(f[1]))
	}
	b.WriteString("</table>\n" + picture + "</html>\n")
	return b.String()
}
