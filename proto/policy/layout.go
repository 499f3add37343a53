package policy

import (
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"
	"unicode"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// The bounds of a layout.
const (
	// maxPointers is the protocol's bound.
	maxPointers = 8
	// maxLayoutPath is the length of one file name on most file systems, which is plenty for a short path too.
	maxLayoutPath = 255
	// maxSaveDepth is as deep as frameworks put their saves.
	maxSaveDepth = 4
)

const stepField = "{step}"

// CheckLayout says what is wrong with the description of a program's saves, which may be nil.
func CheckLayout(layout *apiv1.SaveLayout) error {
	if layout == nil {
		return nil
	}
	if err := checkSaveName(layout.Name); err != nil {
		return fmt.Errorf("the name of the saves, %.80q, %w", layout.Name, err)
	}
	if err := checkMarker(layout.Marker, layout.Name); err != nil {
		return fmt.Errorf("the marker %.80q %w", layout.Marker, err)
	}
	if len(layout.Pointers) > maxPointers {
		return fmt.Errorf("the saves have %d pointers; name at most %d", len(layout.Pointers), maxPointers)
	}
	for _, pointer := range layout.Pointers {
		if err := checkPlainPath(strings.TrimPrefix(pointer, "../")); err != nil {
			return fmt.Errorf("the pointer %.80q %w", pointer, err)
		}
	}
	return nil
}

func checkSaveName(name string) error {
	switch {
	case strings.Count(name, stepField) != 1:
		return errors.New("needs {step} exactly once, as in step_{step}")
	case strings.Count(name, "/") >= maxSaveDepth:
		return fmt.Errorf("has more than %d levels; declare a deeper checkpoint directory", maxSaveDepth)
	case strings.Contains(name, "**"):
		return errors.New("has **; write one * for each level")
	}
	return checkPlainPath(strings.NewReplacer(stepField, "0", "*", "x").Replace(name))
}

func checkMarker(marker, name string) error {
	if marker == "" {
		return nil
	}
	rest, isBeside := strings.CutPrefix(marker, "../")
	isSharedBySteps := isBeside && strings.Contains(path.Base(name), stepField) && !strings.Contains(rest, stepField)
	if isSharedBySteps {
		return errors.New("would be the same file for all saves; put {step} into it, or list it as a pointer")
	}
	return checkPlainPath(strings.ReplaceAll(rest, stepField, "0"))
}

// checkPlainPath takes a path whose permitted fields have been filled in.
func checkPlainPath(p string) error {
	isNoName := func(name string) bool { return name == "" || name == "." || name == ".." }
	switch {
	case len(p) > maxLayoutPath || strings.ContainsFunc(p, unicode.IsControl):
		return fmt.Errorf("is no usable path; use at most %d bytes, and no control characters", maxLayoutPath)
	case slices.ContainsFunc(strings.Split(p, "/"), isNoName):
		return errors.New(`must be a relative path without "." and ".." in it, and without a "/" at its end`)
	case strings.ContainsAny(p, "{}*"):
		return errors.New("has a field that is not filled in there; only a name can have *, and only a name or a marker {step}")
	}
	return nil
}
