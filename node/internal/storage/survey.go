package storage

import (
	"context"
	"path/filepath"
	"slices"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"

	"github.com/muster-hpc/muster/ops/host/mounts"
)

// maxSurveyed bounds the directories that are checked for one step, and so each list of a JobStorage, which is replicated.
const maxSurveyed = 32

// Survey checks the directories of one attempt or step, and collects where they are. It is used by one goroutine.
type Survey struct {
	// Required are directories that an earlier attempt saw, and that must therefore exist.
	Required []string

	monitor          *Monitor
	request          Request
	checked          []string
	mounts, existing []string
}

// NewSurvey returns a survey that makes each check like request, whose Directory and Need are ignored.
func (m *Monitor) NewSurvey(request Request) *Survey {
	request.Need = Reachable
	return &Survey{monitor: m, request: request}
}

// Check checks one directory.
func (s *Survey) Check(ctx context.Context, dir string) (mounts.Location, error) {
	request := s.request
	request.Directory = dir
	if slices.Contains(s.Required, dir) {
		request.Need = Present
	}
	location, err := s.monitor.Check(ctx, request)
	if err != nil {
		return location, err
	}
	s.checked = append(s.checked, dir)
	for _, point := range location.Mounts() {
		if !slices.Contains(s.mounts, point) && len(s.mounts) < maxSurveyed {
			s.mounts = append(s.mounts, point)
		}
	}
	if location.Err == nil {
		s.existing = append(s.existing, dir)
	}
	return location, nil
}

// CheckAll checks the absolute directories that have not been checked yet, and stops at the first error.
func (s *Survey) CheckAll(ctx context.Context, dirs ...string) error {
	for _, dir := range dirs {
		if !filepath.IsAbs(dir) || slices.Contains(s.checked, dir) || len(s.checked) >= maxSurveyed {
			continue
		}
		if _, err := s.Check(ctx, dir); err != nil {
			return err
		}
	}
	return nil
}

// Found returns the mount points of the checked directories, and the directories that exist.
func (s *Survey) Found() *apiv1.JobStorage {
	return &apiv1.JobStorage{Mounts: s.mounts, Directories: s.existing}
}
