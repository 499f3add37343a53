package vocabulary

import (
	"fmt"
	"strings"

	"github.com/muster-hpc/muster/proto/lazyregexp"
)

// term is a private term and its standard replacement.
type term struct {
	private  *lazyregexp.Regexp
	standard string
}

func newTerm(pattern, standard string) term {
	return term{lazyregexp.New(`(?i)\b(` + pattern + `)(\b|$)`), standard}
}

// terms leaves out words that also have a standard meaning in Muster's messages, such as "window" (fence window).
var terms = []term{
	newTerm(`promis(e|es|ed|ing)`, "backfill reservation"),
	newTerm(`berths?`, "advance reservation"),
	newTerm(`(make|makes|made|making) way|yielders?`, "be preempted, victim"),
	newTerm(`(begin|begins|began|begun|beginning) again`, "restart, requeue"),
	newTerm(`vouch(es|ed|ing)?`, "authenticate, issue a token"),
	newTerm(`rooms?|house`, "free capacity, package"),
	newTerm(`sentences?`, "message, error"),
	newTerm(`accounted for|(must|to|not) account for|accounts for`, "confirm cleanup"),
	newTerm(`(stop|stops|stopped) (itself|themselves)`, "self-fence"),
	newTerm(`claims?|earmark(s|ed)?`, "allocation, quota hold"),
	newTerm(`reigns?|duty|duties`, "leader term, control loop"),
	newTerm(`ailments?|detours?`, "node condition, relay"),
	newTerm(`ladder`, "feature levels"),
	newTerm(`in all(\W*$|[,;.] | and)`, "total"),
	newTerm(`qualit(y|ies) of service`, "QOS"),
	newTerm(`control groups?`, "cgroup"),
}

// released matches what scripts may depend on: a value of "muster simulate --planner" as its help and errors name it, and a
// column header of "muster plan drain".
var released = lazyregexp.New(`promises( \(conservative|, easy|"\))|BEGINS AGAIN`)

// Check returns an error that names the first private term in text and its replacement.
func Check(text string) error {
	text = strings.Join(strings.Fields(text), " ")
	text = released.ReplaceAllString(text, "")
	for _, t := range terms {
		if found := t.private.FindString(text); found != "" {
			return fmt.Errorf("%q is a private term: write %s", found, t.standard)
		}
	}
	return nil
}
