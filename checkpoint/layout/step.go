package layout

import (
	"strconv"

	"github.com/muster-hpc/muster/proto/lazyregexp"
)

// stepNames are the ways in which names tell a step, the surest first.
var stepNames = []*lazyregexp.Regexp{
	lazyregexp.New(`(?i)steps?[-_=]?(\d+)`),
	lazyregexp.New(`(?i)iter(?:ation)?s?[-_=]?(\d+)`),
	lazyregexp.New(`(?i)(?:checkpoint|ckpt|snapshot)[-_=]?(\d+)`),
	lazyregexp.New(`(?i)epochs?[-_=]?(\d+)`),
	lazyregexp.New(`^(?:.*[-_=])?(\d+)(?:\.[a-z.]+)?$`),
}

// counted are names whose number is none of a step: Lightning counts its checkpoints before a requeue.
var counted = lazyregexp.New(`^hpc_ckpt_\d+`)

// stepInName returns the step that a name tells.
func stepInName(name string) (step uint64, ok bool) {
	if counted.MatchString(name) {
		return 0, false
	}
	for _, re := range stepNames {
		if m := re.FindStringSubmatch(name); m != nil {
			n, err := strconv.ParseUint(m[1], 10, 64)
			return n, err == nil
		}
	}
	return 0, false
}
