package sacctmgr

import (
	"slices"
	"strings"

	"github.com/muster-hpc/muster/cmd/internal/slurm/value"
)

// assignment is "KEY=VALUE", "KEY+=VALUE" or "KEY-=VALUE".
type assignment struct {
	key, value string
	sign       byte // '+', '-', or '='
}

// spec is what follows on the entity.
type spec struct {
	names []string
	// where are conditions; for add and without "set" they are settings too.
	where, set []assignment
	// flags are words like "withassoc" and "tree".
	flags []string
	// matchesNothing tells an empty selection from none, which means all.
	matchesNothing bool
}

// selects reports whether the names, of which none means all, include one.
func (w *spec) selects(name string) bool { return len(w.names) == 0 || slices.Contains(w.names, name) }

func parse(words []string) *spec {
	w := &spec{}
	to := &w.where
	for _, word := range words {
		low := strings.ToLower(word)
		key, text, given := strings.Cut(word, "=")
		flag, isFlag := findKeyword(flagWords, low)
		switch {
		case low == "where":
			to = &w.where
		case low == "set":
			to = &w.set
		case isFlag:
			w.flags = append(w.flags, flag.means)
		case !given:
			w.names = append(w.names, value.Names(word)...)
		default:
			a := assignment{key: strings.ToLower(key), value: strings.Trim(text, `"'`), sign: '='}
			if n := len(a.key); n > 0 && (a.key[n-1] == '+' || a.key[n-1] == '-') {
				a.key, a.sign = a.key[:n-1], a.key[n-1]
			} else if text != "" && (text[0] == '+' || text[0] == '-' && !isNumber(text)) {
				a.sign, a.value = text[0], text[1:]
			}
			a = spellOut(a)
			if a.key == "name" {
				w.matchesNothing = w.matchesNothing || len(value.Names(a.value)) == 0
				w.names = append(w.names, value.Names(a.value)...)
				continue
			}
			*to = append(*to, a)
		}
	}
	return w
}

func isNumber(s string) bool { return strings.Trim(s, "-0123456789") == "" }

// take removes the assignments of a key and returns the last value.
func take(list *[]assignment, keys ...string) (value string, found bool) {
	*list = slices.DeleteFunc(*list, func(a assignment) bool {
		if !slices.Contains(keys, a.key) {
			return false
		}
		value, found = a.value, true
		return true
	})
	return value, found
}
