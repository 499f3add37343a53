package recovery

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// These functions read the errors that a policy file describes. The controllers check the same, but cannot name the line.

// The bounds are those of the API.
const (
	maxErrorRules, maxErrorName    = 32, 32
	maxPhrases                     = 8
	minPhraseBytes, maxPhraseBytes = 4, 128
)

func setErrorName(rule *apiv1.OwnErrorRule, text string) error {
	if len(text) > maxErrorName || strings.Trim(text, "ABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789_") != "" {
		return fmt.Errorf("use up to %d upper-case letters, digits and underscores, for example BAD_GPU", maxErrorName)
	}
	rule.Name = text
	return nil
}

func setErrorKind(rule *apiv1.OwnErrorRule, text string) error {
	kind, isKnown := errorKinds.value(text)
	if !isKnown {
		return fmt.Errorf("%q is not a kind of error; use one of %s", text, errorKinds.words())
	}
	rule.Kind = kind
	return nil
}

func addPhrase(rule *apiv1.OwnErrorRule, text string) error {
	if len(rule.Contains) == maxPhrases || len(text) < minPhraseBytes || len(text) > maxPhraseBytes {
		return fmt.Errorf("use up to %d phrases of %d to %d bytes", maxPhrases, minPhraseBytes, maxPhraseBytes)
	}
	rule.Contains = append(rule.Contains, text)
	return nil
}

func addErrorRule(recovery *apiv1.RecoveryPolicy, rule *apiv1.OwnErrorRule) error {
	switch hasSameName := func(other *apiv1.OwnErrorRule) bool { return other.Name == rule.Name }; {
	case rule.Name == "" || rule.Kind == 0 || len(rule.Contains) == 0:
		return errors.New("each entry needs name, kind and contains, as in {name: BAD_GPU, kind: node, contains: [device lost]}")
	case slices.ContainsFunc(recovery.ErrorRules, hasSameName):
		return fmt.Errorf("there are two entries named %s; rename one of them", rule.Name)
	case len(recovery.ErrorRules) == maxErrorRules:
		return fmt.Errorf("there are too many entries; use at most %d", maxErrorRules)
	}
	recovery.ErrorRules = append(recovery.ErrorRules, rule)
	return nil
}
