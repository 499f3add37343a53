package health

import (
	"testing"
	"time"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

func TestACheckIsDueWithinAShortenedIntervalAndOtherwiseKeepsItsTime(t *testing.T) {
	for _, when := range []apiv1.CheckTime{apiv1.CheckTime_CHECK_TIME_PERIODIC, apiv1.CheckTime_CHECK_TIME_IDLE} {
		c := newPlace(t).open()
		configure := func(seconds uint32) *apiv1.HealthCheck {
			h := &apiv1.HealthCheck{Name: "disk", Command: []string{"/bin/false"}, IntervalS: seconds, Times: []apiv1.CheckTime{when}}
			c.Configure(&apiv1.Settings{HealthChecks: []*apiv1.HealthCheck{h}}, "test")
			return h
		}
		c.interval(t.Context(), configure(3600), false)
		now := time.Now()
		configure(3600)
		if due, _, wait := c.next(now); due != nil || wait < 59*time.Minute {
			t.Errorf("%v: an unchanged check is due in %v", when, wait)
		}
		configure(10)
		c.next(now)
		if due, _, wait := c.next(now.Add(10 * time.Second)); due == nil {
			t.Errorf("%v: after its new interval the check waits another %v", when, wait)
		}
	}
}
