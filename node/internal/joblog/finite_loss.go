package joblog

import (
	"regexp"
	"sync"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

var nanGradient = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`grad[ _]norm\W+nan`) })

// finiteLosses finds the steps up to which a training has not diverged.
type finiteLosses struct {
	// report is Config.FiniteLoss.
	report func(*apiv1.FiniteLoss)
	// lastStep is that of the last line with a loss.
	lastStep uint64
}

// take takes in a line with a finite loss. Trainer and Megatron-LM print a mean since their last line, and leave NaN out of it.
// So the loss speaks only for the first of those steps, and 0 means that none was finite.
func (l *finiteLosses) take(line []byte, step uint64, loss float64, now time.Time) {
	first := step
	if l.lastStep > 0 {
		first = min(step, l.lastStep+1)
	}
	l.lastStep = step
	isSound := loss != 0 && !nanGradient().Match(line)
	if isSound && step > 0 && l.report != nil {
		l.report(&apiv1.FiniteLoss{Step: first, Time: timestamppb.New(now)})
	}
}
