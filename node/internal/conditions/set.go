package conditions

import (
	"log/slog"
	"maps"
	"slices"
	"sync"

	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/ops/host/clustertime"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// Short names of the severities.
const (
	Info     = apiv1.ConditionSeverity_CONDITION_SEVERITY_INFO
	Degraded = apiv1.ConditionSeverity_CONDITION_SEVERITY_DEGRADED
	Failed   = apiv1.ConditionSeverity_CONDITION_SEVERITY_FAILED
)

// Set holds conditions by owner. It keeps the messages that it is given; callers must not change them afterwards.
type Set struct {
	changed func()
	log     *slog.Logger

	mu sync.Mutex
	// byOwner has a key, possibly with no conditions, for each owner that has reported.
	byOwner map[string][]*apiv1.Condition
}

// NewSet returns an empty set. changed is called after each change and must not block.
func NewSet(changed func(), log *slog.Logger) *Set {
	return &Set{changed: changed, log: log, byOwner: map[string][]*apiv1.Condition{}}
}

// Replace sets all conditions of an owner. If they differ from the previous ones, it logs them and calls changed.
func (s *Set) Replace(owner string, current []*apiv1.Condition) {
	if !s.store(owner, current) {
		return
	}
	for _, c := range current {
		s.log.Info("the node has a condition", "owner", owner, "code", c.Code, "severity", c.Severity, "reason", c.Reason)
	}
	s.changed()
}

// Preset sets the conditions with which an owner starts, without logging them.
func (s *Set) Preset(owner string, initial []*apiv1.Condition) { s.store(owner, initial) }

func (s *Set) store(owner string, current []*apiv1.Condition) (changed bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	previous, reported := s.byOwner[owner]
	for _, c := range current {
		for _, old := range previous {
			if old.Code == c.Code && old.Severity == c.Severity && old.Since != nil {
				c.Since = old.Since
			}
		}
	}
	if reported && Equal(previous, current) {
		return false
	}
	s.byOwner[owner] = current
	return true
}

// List returns the unexpired conditions, sorted by owner. complete reports that each of the required owners has reported.
func (s *Set) List(required ...string) (list []*apiv1.Condition, complete bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	now := clustertime.Now()
	for _, owner := range slices.Sorted(maps.Keys(s.byOwner)) {
		for _, c := range s.byOwner[owner] {
			if c.Expires == nil || c.Expires.AsTime().After(now) {
				list = append(list, c)
			}
		}
	}
	for _, owner := range required {
		if _, reported := s.byOwner[owner]; !reported {
			return list, false
		}
	}
	return list, true
}

// Of returns the conditions of one owner, and whether the owner has reported.
func (s *Set) Of(owner string) (list []*apiv1.Condition, reported bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	list, reported = s.byOwner[owner]
	return list, reported
}

// HasFailure reports whether an owner has a condition of severity Failed.
func (s *Set) HasFailure(owner string) bool {
	list, _ := s.Of(owner)
	return slices.ContainsFunc(list, func(c *apiv1.Condition) bool { return c.GetSeverity() == Failed })
}

// Equal reports whether two lists have the same conditions in the same order.
func Equal(a, b []*apiv1.Condition) bool {
	return slices.EqualFunc(a, b, func(x, y *apiv1.Condition) bool { return proto.Equal(x, y) })
}
