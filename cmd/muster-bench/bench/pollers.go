package bench

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"
	"google.golang.org/protobuf/proto"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

const (
	pollerCount  = 200
	polledJobs   = 10_000
	pollInterval = 5 * time.Second
	// pollWarmUp lets every poller start, and the allowance for a user's first listing run out.
	pollWarmUp = 2 * pollInterval
	// allowedSlowdown is the factor by which pollers may slow another user's submissions.
	allowedSlowdown = 2
	// loneSubmissionPause separates the submissions whose latency is measured.
	loneSubmissionPause = 10 * time.Millisecond
	// concurrentSubmitters keep the controllers busy while the rate is measured.
	concurrentSubmitters = 64
)

// pollerKind is one crowd of pollers.
type pollerKind struct {
	name  string
	users int
	json  bool
}

var pollerKinds = []pollerKind{
	{name: "many_users", users: pollerCount},
	{name: "one_user", users: 1},
	{name: "many_users_json", users: pollerCount, json: true},
	{name: "one_user_json", users: 1, json: true},
}

// submissionSpeed is what a user who submits experiences.
type submissionSpeed struct {
	perSecond float64
	// meanMs is the latency of a submission that is not queued behind the user's others. The median would hide stalls.
	meanMs float64
}

// pollers measures how much clients that keep listing a long queue slow another user's submissions.
func pollers(ctx context.Context, r *run) error {
	// Pollers that are refused would be a smaller load than the one to be measured.
	if err := changeSettings(ctx, r.api, &apiv1.Settings{UserCallsPerS: proto.Uint32(0)}); err != nil {
		return err
	}
	const jobsPerCall = 500
	for range polledJobs / jobsPerCall {
		if err := submitMany(ctx, r.api, jobsPerCall, "polled", true); err != nil {
			return err
		}
	}
	// The queue grows and the machine drifts, so each crowd is compared with the mean of the runs before and after it.
	before, err := r.measureSubmissions(ctx)
	if err != nil {
		return err
	}
	for _, kind := range pollerKinds {
		r.say("%d pollers: %s", pollerCount, kind.name)
		polled, listings, err := r.measureUnderPollers(ctx, kind)
		if err != nil {
			return fmt.Errorf("%s: %w", kind.name, err)
		}
		after, err := r.measureSubmissions(ctx)
		if err != nil {
			return err
		}
		quiet := submissionSpeed{perSecond: (before.perSecond + after.perSecond) / 2, meanMs: (before.meanMs + after.meanMs) / 2}
		r.add(kind.name+"_rate_factor", "", allowedSlowdown, false, []float64{quiet.perSecond / polled.perSecond})
		r.add(kind.name+"_latency_factor", "", allowedSlowdown, false, []float64{polled.meanMs / quiet.meanMs})
		r.tell(kind.name+"_rate_without", "1/s", before.perSecond, after.perSecond)
		r.tell(kind.name+"_latency_without", "ms", before.meanMs, after.meanMs)
		r.tell(kind.name+"_listings", "1/s", listings.perSecond)
		r.tell(kind.name+"_listing_median", "ms", median(listings.ms))
		r.tell(kind.name+"_listing_longest", "ms", slices.Max(listings.ms))
		before = after
	}
	return nil
}

// measureSubmissions measures the latency for r.Seconds, and then the rate for as long.
func (r *run) measureSubmissions(ctx context.Context) (speed submissionSpeed, err error) {
	duration := time.Duration(r.Seconds) * time.Second
	var waited time.Duration
	calls := 0
	for end := time.Now().Add(duration); time.Now().Before(end); calls++ {
		begin := time.Now()
		if err := submitMany(ctx, r.api, 1, "bench", true); err != nil {
			return speed, err
		}
		waited += time.Since(begin)
		if err := rest(ctx, loneSubmissionPause); err != nil {
			return speed, err
		}
	}
	speed.meanMs = milliseconds(waited) / float64(calls)

	begin := time.Now()
	calls, err = parallel(ctx, concurrentSubmitters, func(ctx context.Context, _ int) (calls int, err error) {
		for ; time.Since(begin) < duration && err == nil; calls++ {
			err = submitMany(ctx, r.api, 1, "bench", true)
		}
		return calls, err
	})
	speed.perSecond = float64(calls) / time.Since(begin).Seconds()
	return speed, err
}

// listingTimes describes the listings that overlapped a measurement.
type listingTimes struct {
	// ms has the duration of each. Those that still wait when the measurement ends are allowed to finish.
	ms []float64
	// perSecond counts those that ended during the measurement.
	perSecond float64
}

type interval struct{ begin, end time.Time }

func (r *run) measureUnderPollers(ctx context.Context, kind pollerKind) (speed submissionSpeed, times listingTimes, err error) {
	crowd, err := r.connectPollers(ctx, kind)
	if err != nil {
		return speed, times, err
	}
	group, ctx := errgroup.WithContext(ctx)
	polling, stopPolling := context.WithCancel(ctx)
	defer stopPolling()
	var mu sync.Mutex
	var listings []interval
	for i, poller := range crowd {
		group.Go(func() error {
			defer poller.close()
			pause := pollInterval * time.Duration(i) / pollerCount
			for rest(polling, pause) == nil {
				begin := time.Now()
				if err := poller.list(ctx); err != nil {
					return err
				}
				mu.Lock()
				listings = append(listings, interval{begin, time.Now()})
				mu.Unlock()
				pause = max(time.Millisecond, pollInterval-time.Since(begin))
			}
			return nil
		})
	}
	var measured interval
	group.Go(func() (err error) {
		defer stopPolling()
		// The user submits during the warm-up too, so that the controllers are in the state that lasts.
		for end := time.Now().Add(pollWarmUp); time.Now().Before(end); {
			if err := submitMany(ctx, r.api, 1, "bench", true); err != nil {
				return err
			}
			if err := rest(ctx, loneSubmissionPause); err != nil {
				return err
			}
		}
		measured.begin = time.Now()
		speed, err = r.measureSubmissions(ctx)
		measured.end = time.Now()
		return err
	})
	if err := group.Wait(); err != nil {
		return speed, times, err
	}
	return speed, summarizeListings(listings, measured), nil
}

func summarizeListings(listings []interval, measured interval) (times listingTimes) {
	endedDuring := 0
	for _, listing := range listings {
		if listing.end.Before(measured.begin) {
			continue
		}
		times.ms = append(times.ms, milliseconds(listing.end.Sub(listing.begin)))
		if listing.end.Before(measured.end) {
			endedDuring++
		}
	}
	times.perSecond = float64(endedDuring) / measured.end.Sub(measured.begin).Seconds()
	return times
}
