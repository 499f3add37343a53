package constraint

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
)

const (
	// maxBytes bounds the text, maxDepth the parentheses within each other.
	maxBytes = 4096
	maxDepth = 32
	// maxCounts bounds the counts: what is looked at to seat nodes doubles with each.
	maxCounts = 6
	// maxNodes bounds the number in a count.
	maxNodes = 1 << 20
)

// operators are the characters that no feature has.
const operators = "&|,()[]*"

// Constraint is what is asked of the nodes of a job.
type Constraint struct {
	// Every is what each node must have; nil if there is nothing.
	Every *Expr
	// Same has alternatives, of which all nodes fulfil the same one; empty if there are none.
	Same []*Expr
	// Counts are numbers of nodes that have something.
	Counts []Count
}

// Count asks for a number of nodes.
type Count struct {
	Nodes int
	Of    *Expr
}

// Expr is a feature, or several joined from left to right.
type Expr struct {
	feature string
	// terms and joins: terms[i+1] is joined with '&' or '|' to what is before it.
	terms []*Expr
	joins []byte
}

// Parse reads a constraint. The error is a sentence without a subject: "has … at …".
func Parse(text string) (*Constraint, error) {
	if len(text) > maxBytes {
		return nil, fmt.Errorf("has %d bytes; at most %d are allowed", len(text), maxBytes)
	}
	p := &parser{text: text}
	return p.constraint()
}

type parser struct {
	text string
	at   int
}

func (p *parser) peek() byte {
	for p.at < len(p.text) && p.text[p.at] == ' ' {
		p.at++
	}
	if p.at == len(p.text) {
		return 0
	}
	return p.text[p.at]
}

func (p *parser) fail(why string, args ...any) error {
	return fmt.Errorf("%s at character %d of %q", fmt.Sprintf(why, args...), p.at+1, p.text)
}

// item is an operand of the outermost level: a count if nodes is not 0, a set if it has alternatives, and otherwise for every node.
type item struct {
	of     *Expr
	nodes  int
	same   []*Expr
	counts []Count
}

func (i *item) plain() bool { return i.nodes == 0 && i.same == nil && i.counts == nil }

func (p *parser) constraint() (*Constraint, error) {
	var items []item
	var joins []byte
	for {
		it, err := p.item()
		if err != nil {
			return nil, err
		}
		items = append(items, it)
		join := p.join()
		if join == 0 {
			break
		}
		joins = append(joins, join)
	}
	if p.peek() != 0 {
		return nil, p.fail("has an unexpected %q", p.peek())
	}
	if !slices.ContainsFunc(items, func(i item) bool { return !i.plain() }) {
		var terms []*Expr
		for _, i := range items {
			terms = append(terms, i.of)
		}
		return &Constraint{Every: joined(terms, joins)}, nil
	}
	if slices.Contains(joins, '|') {
		return nil, fmt.Errorf("joins a count or a set in brackets with \"|\" in %q; only \"&\" can follow or precede one", p.text)
	}
	c := &Constraint{}
	var every []*Expr
	for _, i := range items {
		switch {
		case i.plain():
			every = append(every, i.of)
		case i.nodes > 0:
			c.Counts = append(c.Counts, Count{i.nodes, i.of})
		case i.same != nil && c.Same != nil:
			return nil, fmt.Errorf("has two sets in brackets in %q; there can be one", p.text)
		case i.same != nil:
			c.Same = i.same
		default:
			c.Counts = append(c.Counts, i.counts...)
		}
	}
	if len(c.Counts) > maxCounts {
		return nil, fmt.Errorf("has %d counts; at most %d are possible", len(c.Counts), maxCounts)
	}
	if len(every) > 0 {
		c.Every = joined(every, slices.Repeat([]byte{'&'}, len(every)-1))
	}
	return c, nil
}

// join reads an operator between two operands; 0 if there is none.
func (p *parser) join() byte {
	switch c := p.peek(); c {
	case '&', '|':
		p.at++
		return c
	case ',':
		p.at++
		return '&'
	}
	return 0
}

func (p *parser) item() (item, error) {
	if p.peek() == '[' {
		p.at++
		return p.brackets()
	}
	e, err := p.operand(0)
	if err != nil {
		return item{}, err
	}
	n, err := p.count()
	return item{of: e, nodes: n}, err
}

// count reads "*2"; 0 if there is none.
func (p *parser) count() (int, error) {
	if p.peek() != '*' {
		return 0, nil
	}
	p.at++
	begin := p.at
	for p.at < len(p.text) && p.text[p.at] >= '0' && p.text[p.at] <= '9' {
		p.at++
	}
	n, err := strconv.Atoi(p.text[begin:p.at])
	if err != nil || n < 1 || n > maxNodes {
		p.at = begin
		return 0, p.fail("needs a number of nodes from 1 to %d after \"*\"", maxNodes)
	}
	return n, nil
}

// brackets reads what is behind "[": alternatives, or counts.
func (p *parser) brackets() (item, error) {
	var alternatives []*Expr
	var counts []Count
	var joins []byte
	for {
		e, err := p.operand(0)
		if err != nil {
			return item{}, err
		}
		n, err := p.count()
		if err != nil {
			return item{}, err
		}
		if n > 0 {
			counts = append(counts, Count{n, e})
		} else {
			alternatives = append(alternatives, e)
		}
		if join := p.join(); join != 0 {
			joins = append(joins, join)
			continue
		}
		if p.peek() != ']' {
			return item{}, p.fail("lacks a \"]\"")
		}
		p.at++
		break
	}
	and, or := slices.Contains(joins, '&'), slices.Contains(joins, '|')
	switch {
	case len(counts) > 0 && (len(alternatives) > 0 || or):
		return item{}, p.fail("mixes counts with others in the brackets that end")
	case len(counts) > 0:
		return item{counts: counts}, nil
	case and:
		return item{}, p.fail("has \"&\" between features in the brackets that end; give counts (a*2&b*4), or use parentheses")
	}
	return item{same: alternatives}, nil
}

// operand reads a feature, or an expression in parentheses.
func (p *parser) operand(depth int) (*Expr, error) {
	switch c := p.peek(); {
	case c == 0:
		return nil, p.fail("lacks a feature")
	case c == '!':
		return nil, p.fail("has a \"!\", and there is no negation: leave nodes out with --exclude;")
	case c == '(':
		if depth == maxDepth {
			return nil, p.fail("has more than %d parentheses within each other", maxDepth)
		}
		p.at++
		e, err := p.expr(depth + 1)
		if err != nil {
			return nil, err
		}
		if p.peek() != ')' {
			return nil, p.fail("lacks a \")\"")
		}
		p.at++
		return e, nil
	case strings.IndexByte(operators, c) >= 0:
		return nil, p.fail("has %q where a feature is due", c)
	}
	begin := p.at
	for p.at < len(p.text) && strings.IndexByte(operators+" ", p.text[p.at]) < 0 {
		if c := p.text[p.at]; c < ' ' || c >= 0x7f {
			return nil, p.fail("has a character that no feature has")
		}
		p.at++
	}
	return &Expr{feature: p.text[begin:p.at]}, nil
}

func (p *parser) expr(depth int) (*Expr, error) {
	var terms []*Expr
	var joins []byte
	for {
		e, err := p.operand(depth)
		if err != nil {
			return nil, err
		}
		terms = append(terms, e)
		join := p.join()
		if join == 0 {
			return joined(terms, joins), nil
		}
		joins = append(joins, join)
	}
}

func joined(terms []*Expr, joins []byte) *Expr {
	if len(terms) == 1 {
		return terms[0]
	}
	return &Expr{terms: terms, joins: joins}
}

// String writes the expression as Parse reads it.
func (e *Expr) String() string {
	if e.terms == nil {
		return e.feature
	}
	var b strings.Builder
	for i, t := range e.terms {
		if i > 0 {
			b.WriteByte(e.joins[i-1])
		}
		b.WriteString(t.asOperand())
	}
	return b.String()
}

func (e *Expr) asOperand() string {
	if e.terms == nil {
		return e.feature
	}
	return "(" + e.String() + ")"
}

// String writes the constraint as Parse reads it.
func (c *Constraint) String() string {
	var parts []string
	if c.Every != nil {
		parts = append(parts, c.Every.String())
		if len(c.Same)+len(c.Counts) > 0 {
			parts[0] = "(" + parts[0] + ")"
		}
	}
	var same []string
	for _, e := range c.Same {
		same = append(same, e.asOperand())
	}
	if same != nil {
		parts = append(parts, "["+strings.Join(same, "|")+"]")
	}
	for _, n := range c.Counts {
		parts = append(parts, fmt.Sprintf("%s*%d", n.Of.asOperand(), n.Nodes))
	}
	return strings.Join(parts, "&")
}
