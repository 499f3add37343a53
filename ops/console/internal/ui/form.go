package ui

import (
	g "maragu.dev/gomponents"
	h "maragu.dev/gomponents/html"
)

// Filters is a form that puts its fields into the URL of the page at path.
func Filters(path string, fields ...g.Node) g.Node {
	return h.Form(h.Class("filters"), h.Method("get"), h.Action(path), g.Group(fields), h.Button(h.Type("submit"), g.Text("Apply")))
}

// TextField is a labelled input. Attributes, such as a placeholder, go to the input.
func TextField(label, name, value string, attributes ...g.Node) g.Node {
	input := h.Input(h.Type("text"), h.Name(name), h.Value(value), h.AutoComplete("off"), g.Group(attributes))
	return h.Label(h.Class("field"), h.Span(g.Text(label)), input)
}

// Option is a choice of a SelectField.
type Option struct{ Value, Label string }

// SelectField is a labelled list of choices, of which value is chosen.
func SelectField(label, name, value string, options ...Option) g.Node {
	choices := g.Map(options, func(option Option) g.Node {
		return h.Option(h.Value(option.Value), g.If(option.Value == value, h.Selected()), g.Text(option.Label))
	})
	return h.Label(h.Class("field"), h.Span(g.Text(label)), h.Select(h.Name(name), choices))
}

// HiddenField carries a value through a form.
func HiddenField(name, value string) g.Node {
	return h.Input(h.Type("hidden"), h.Name(name), h.Value(value))
}

// ShownFor is the attribute of a Notice that the script shows only while a SelectField has a value.
func ShownFor(field, value string) g.Node { return h.Data("shown-for", field+"="+value) }
