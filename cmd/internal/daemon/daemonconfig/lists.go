package daemonconfig

import "strings"

// Repeated is a flag that adds one item each time it is given. In a file it is a list.
type Repeated []string

// Set adds an item.
func (r *Repeated) Set(item string) error {
	*r = append(*r, item)
	return nil
}

func (r *Repeated) String() string { return strings.Join(*r, " ") }

// CommaList is a flag whose value lists all items, separated by commas or blanks. In a file it is that text or a list.
type CommaList []string

// Set replaces the items.
func (c *CommaList) Set(text string) error {
	*c = strings.FieldsFunc(text, func(r rune) bool { return r == ',' || r == ' ' })
	return nil
}

func (c *CommaList) String() string { return strings.Join(*c, ",") }
