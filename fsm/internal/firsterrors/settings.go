package firsterrors

import (
	"fmt"
	"slices"
	"strings"

	"github.com/muster-hpc/muster/proto/lazyregexp"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

const (
	// Every line at the end of a failed job's output is searched for every phrase.
	maxRules, maxPhrases, maxPhraseBytes = 32, 8, 128
	// minPhraseBytes keeps a phrase from matching nearly every line.
	minPhraseBytes = 4
)

var ruleName = lazyregexp.New(`^[A-Z0-9_]{1,32}$`)

// CheckRules says what is wrong with a cluster's error_rules; "" if nothing is.
func CheckRules(rules []*apiv1.ErrorRule) (wrong string) {
	if len(rules) > maxRules {
		return fmt.Sprintf("there are %d error rules; at most %d are possible", len(rules), maxRules)
	}
	for i, rule := range rules {
		if wrong := checkRule(rule); wrong != "" {
			return fmt.Sprintf("error rule %d needs %s", i+1, wrong)
		}
	}
	return ""
}

func checkRule(rule *apiv1.ErrorRule) (needed string) {
	isUnfit := func(phrase string) bool {
		return len(strings.TrimSpace(phrase)) < minPhraseBytes || len(phrase) > maxPhraseBytes || strings.ContainsAny(phrase, "\r\n")
	}
	switch {
	case !ruleName.MatchString(rule.Name):
		return "a name of up to 32 upper-case letters, digits and underscores, such as HBM_FAULT"
	case rule.Kind == apiv1.ErrorKind_ERROR_KIND_UNSPECIFIED:
		return "a kind: node, service, script, unclear, timeout, secondary, peer or ignore"
	case len(rule.Contains) == 0 || len(rule.Contains) > maxPhrases || slices.ContainsFunc(rule.Contains, isUnfit):
		return fmt.Sprintf("1 to %d phrases in contains, each of one line with %d to %d bytes", maxPhrases, minPhraseBytes, maxPhraseBytes)
	}
	return ""
}
