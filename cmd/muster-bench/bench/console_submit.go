package bench

import (
	"context"
	"time"

	"golang.org/x/sync/errgroup"
)

// consoleWarmUp is the time over which the consoles begin to poll.
const consoleWarmUp = 2 * time.Second

// submitRound is the result of submitting for a while, with or without open consoles.
type submitRound struct {
	// submissions and refreshes are per second.
	submissions, refreshes float64
	// cpuPerSubmissionUs is the CPU time of all controllers, which other load on the machine changes less than it does the rate.
	cpuPerSubmissionUs float64
}

// compareSubmissions alternates the order within a pair, because the queue grows and the machine drifts.
func (c *consoleRun) compareSubmissions(ctx context.Context) error {
	var ratesWithout, ratesWith, shares, cpuWithout, cpuWith, refreshRates []float64
	for pair := range c.Repeat {
		var without, with submitRound
		for _, areOpen := range []bool{pair%2 == 1, pair%2 == 0} {
			c.say("pair %d of %d, consoles open: %t", pair+1, c.Repeat, areOpen)
			var err error
			if areOpen {
				with, err = c.submitBeside(ctx, c.tabs)
			} else {
				without, err = c.submitBeside(ctx, nil)
			}
			if err != nil {
				return err
			}
		}
		ratesWithout, ratesWith = append(ratesWithout, without.submissions), append(ratesWith, with.submissions)
		cpuWithout, cpuWith = append(cpuWithout, without.cpuPerSubmissionUs), append(cpuWith, with.cpuPerSubmissionUs)
		shares = append(shares, 100*with.submissions/without.submissions)
		refreshRates = append(refreshRates, with.refreshes)
	}
	c.tell("submit_without_consoles", "1/s", ratesWithout...)
	c.tell("submit_with_consoles", "1/s", ratesWith...)
	c.add("submit_share", "%", submitPercentTarget, true, shares)
	c.tell("submit_cpu_without_consoles", "CPU us", cpuWithout...)
	c.tell("submit_cpu_with_consoles", "CPU us", cpuWith...)
	c.tell("refreshes", "1/s", refreshRates...)
	unanswered := 0
	for _, tab := range c.tabs {
		unanswered += tab.unanswered
	}
	c.tell("refreshes_unanswered", "", float64(unanswered))
	return nil
}

// submitBeside submits while the tabs poll.
func (c *consoleRun) submitBeside(ctx context.Context, tabs []*consoleTab) (round submitRound, err error) {
	begin := time.Now().Add(consoleWarmUp)
	measured := interval{begin, begin.Add(time.Duration(c.Seconds) * time.Second)}
	group, ctx := errgroup.WithContext(ctx)
	refreshes := make([]int, len(tabs))
	for i, tab := range tabs {
		group.Go(func() (err error) {
			refreshes[i], err = tab.poll(ctx, float64(i)/float64(len(tabs)), measured)
			return err
		})
	}
	group.Go(func() (err error) {
		round, err = c.submitDuring(ctx, measured)
		return err
	})
	err = group.Wait()
	for _, count := range refreshes {
		round.refreshes += float64(count) / float64(c.Seconds)
	}
	return round, err
}

func (c *consoleRun) submitDuring(ctx context.Context, measured interval) (round submitRound, err error) {
	if err := rest(ctx, time.Until(measured.begin)); err != nil {
		return round, err
	}
	before, err := c.usages(ctx)
	if err != nil {
		return round, err
	}
	began := time.Now()
	calls, err := parallel(ctx, c.Clients, func(ctx context.Context, _ int) (calls int, err error) {
		for ; err == nil && (calls == 0 || time.Now().Before(measured.end)); calls++ {
			err = submitMany(ctx, c.api, 1, "bench", true)
		}
		return calls, err
	})
	if err != nil {
		return round, err
	}
	round.submissions = float64(calls) / time.Since(began).Seconds()
	after, err := c.usages(ctx)
	cpu, _ := spent(before, after, isController)
	round.cpuPerSubmissionUs = 1e6 * cpu / float64(calls)
	return round, err
}
