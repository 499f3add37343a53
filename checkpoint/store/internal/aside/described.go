package aside

import (
	"os"
	"path/filepath"
	"slices"
)

// This file has what differs for a job that describes its saves.

// stepOf returns the step that is in the name of a save of the job; 0 if it has none.
func (job Job) stepOf(path string) uint64 {
	if job.pattern != nil {
		return job.pattern.StepInName(filepath.Base(path))
	}
	return numberIn(path)
}

// markerBeside returns the path of the save's own marker, if that lies outside the save; otherwise "".
func (s *save) markerBeside() string {
	place := s.AsidePath
	if s.isPresent {
		place = s.Path
	}
	info, err := os.Lstat(place)
	if err != nil {
		return ""
	}
	return s.job.pattern.MarkerBeside(s.Path, info.IsDir())
}

// hideMarker sends a marker after its save. Left behind, it would vouch for the next save of that step before that has finished.
func (all saves) hideMarker(s *save) error {
	if s.job.pattern == nil || s.isPresent || !s.isOwn() {
		return nil
	}
	marker := s.markerBeside()
	needsIt := func(part *save) bool { return part.isPresent && part.Step == s.Step && part.markerBeside() == marker }
	if marker == "" || !exists(marker) || slices.ContainsFunc(all, needsIt) {
		return nil
	}
	_, err := s.shelf.put(marker, s.ManifestHash, s.Format)
	return err
}

// returnMarker undoes hideMarker.
func (s *save) returnMarker() error {
	marker := s.markerBeside()
	if marker == "" || s.isPresent || exists(marker) {
		return nil
	}
	if hidden, _ := s.shelf.find(marker, s.ManifestHash); hidden != "" {
		return takeBack(hidden, marker)
	}
	return nil
}

// listDeclaredPointers returns the pointers of the layout for the saves beside one, with those that are set aside.
func (s *save) listDeclaredPointers() (pointers []pointer) {
	for _, path := range s.job.pattern.Pointers(s.directory()) {
		place := path
		if !exists(path) {
			place, _ = s.shelf.find(path, oldPointer)
		}
		if p, ok := readPointer(place); ok {
			p.path, p.isHidden, p.declaredFor = path, place != path, s.directory()
			pointers = append(pointers, p)
		}
	}
	return pointers
}
