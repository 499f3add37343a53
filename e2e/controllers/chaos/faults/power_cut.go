package faults

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"time"

	"github.com/muster-hpc/muster/e2e/controllers/chaos/testbed"
)

// shortestPowerCut lets the last node return more than a lease after the controllers.
const shortestPowerCut = 20 * time.Second

// powerCut crashes all controllers and nodes at once. They return one by one.
type powerCut struct{ returnOrder []string }

func drawPowerCut(random *rand.Rand) Fault { return powerCut{shuffled(random, members())} }

func (f powerCut) Describe() Description {
	detail := fmt.Sprint("returning in the order ", strings.Join(f.returnOrder, ","))
	return Description{Hosts: members(), Detail: detail, claims: claimParts(members(), processes, disk)}
}

func (f powerCut) Inject(ctx context.Context, bed *testbed.Testbed, duration time.Duration) error {
	failures := make([]error, len(f.returnOrder))
	stagger := duration / time.Duration(len(f.returnOrder))
	var crashes sync.WaitGroup
	for i, host := range f.returnOrder {
		crashes.Go(func() { failures[i] = lostWrites{[]string{host}}.Inject(ctx, bed, time.Duration(i+1)*stagger) })
	}
	crashes.Wait()
	return errors.Join(failures...)
}
