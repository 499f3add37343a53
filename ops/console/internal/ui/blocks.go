package ui

import (
	g "maragu.dev/gomponents"
	h "maragu.dev/gomponents/html"
)

// Heading is the title of a page. Extras, such as a badge or Actions, follow on the same line.
func Heading(title string, extras ...g.Node) g.Node {
	return h.Div(h.Class("heading"), h.H1(g.Text(title)), g.Group(extras))
}

// Actions puts buttons or links at the right end of a Heading.
func Actions(buttons ...g.Node) g.Node { return h.Div(h.Class("actions"), g.Group(buttons)) }

// ButtonLink is a link that looks like a button.
func ButtonLink(href, text string) g.Node { return h.A(h.Class("button"), h.Href(href), g.Text(text)) }

// Section is a card with a title. Children may include attributes, such as an id.
func Section(title string, children ...g.Node) g.Node {
	return h.Section(h.Class("card"), h.H2(g.Text(title)), g.Group(children))
}

// Columns puts blocks side by side, and below each other in a narrow window.
func Columns(blocks ...g.Node) g.Node { return h.Div(h.Class("columns"), g.Group(blocks)) }

// Muted is secondary text.
func Muted(text string) g.Node { return h.Span(h.Class("muted"), g.Text(text)) }

// Code is a command or a path.
func Code(text string) g.Node { return h.Code(g.Text(text)) }

// Notice is a message that stands out. It is hidden with the attribute "hidden" among its children.
func Notice(tone Tone, children ...g.Node) g.Node {
	return h.Div(h.Class("notice "+tone.Class()), h.Div(children...))
}

// Empty stands in place of a list without entries. The hint says how to get some.
func Empty(title string, hint ...g.Node) g.Node {
	return h.Div(h.Class("empty"), h.Strong(g.Text(title)), g.If(len(hint) > 0, h.P(hint...)))
}

// Tile is one headline figure.
type Tile struct {
	Label, Value string
	// Note is a line below the value; it may be empty.
	Note string
	// Href makes the tile a link.
	Href string
	// Tone marks the label, unless it is Neutral.
	Tone Tone
}

// Tiles is a row of figures.
func Tiles(tiles ...Tile) g.Node { return h.Div(h.Class("tiles"), g.Map(tiles, renderTile)) }

func renderTile(tile Tile) g.Node {
	labelClass := "tile-label"
	if tile.Tone != Neutral {
		labelClass += " marked " + tile.Tone.Class()
	}
	content := g.Group{
		h.Class("tile"),
		h.Span(h.Class(labelClass), g.Text(tile.Label)),
		h.Span(h.Class("tile-value"), g.Text(tile.Value)),
		g.If(tile.Note != "", h.Span(h.Class("tile-note"), g.Text(tile.Note))),
	}
	if tile.Href == "" {
		return h.Div(content)
	}
	return h.A(h.Href(tile.Href), content)
}

// Facts is a list of Fact.
func Facts(facts ...g.Node) g.Node { return h.Dl(h.Class("facts"), g.Group(facts)) }

// Fact is a label with a value.
func Fact(label string, value ...g.Node) g.Node { return g.Group{h.Dt(g.Text(label)), h.Dd(value...)} }

// Tab is one of several views of a page.
type Tab struct {
	Label, Href string
	Current     bool
}

// Tabs is a row of links to views. The label names the row for screen readers.
func Tabs(label string, tabs ...Tab) g.Node {
	return h.Nav(h.Class("tabs"), h.Aria("label", label), g.Map(tabs, func(tab Tab) g.Node {
		return h.A(h.Href(tab.Href), g.If(tab.Current, h.Aria("current", "true")), g.Text(tab.Label))
	}))
}
