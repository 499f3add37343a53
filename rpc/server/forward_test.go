package server

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// Clients prefer the leader, so an operation that followers cannot pass on would fail only now and then.
func TestEveryOperationThatAHandlerProposesCanBeForwarded(t *testing.T) {
	operation := regexp.MustCompile(`&logv1\.Command_(\w+)\{`)
	own, _ := filepath.Glob("*.go") // the patterns are well-formed
	parts, _ := filepath.Glob("internal/*/*.go")
	found := 0
	for _, file := range slices.Concat(own, parts) {
		source, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		if strings.HasSuffix(file, "_test.go") {
			continue
		}
		for _, match := range operation.FindAllSubmatch(source, -1) {
			found++
			name := string(match[1])
			isLeadersOwn := name == "AcknowledgeWebhook" || name == "ReportMail" || name == "AnnounceAttention"
			if !isLeadersOwn && !canBeForwarded(name) {
				t.Errorf("%s proposes %s, which forwardable refuses for every caller", file, name)
			}
		}
	}
	if found < 15 {
		t.Errorf("only %d operations were found: the patterns are out of date", found)
	}
}

func canBeForwarded(operation string) bool {
	command := &logv1.Command{}
	message := command.ProtoReflect()
	fields := message.Descriptor().Oneofs().ByName("op").Fields()
	for i := range fields.Len() {
		if strings.EqualFold(fields.Get(i).JSONName(), operation) {
			message.Mutable(fields.Get(i))
		}
	}
	kinds := []apiv1.PrincipalKind{
		apiv1.PrincipalKind_PRINCIPAL_KIND_USER, apiv1.PrincipalKind_PRINCIPAL_KIND_NODE, apiv1.PrincipalKind_PRINCIPAL_KIND_MEMBER}
	return slices.ContainsFunc(kinds, func(kind apiv1.PrincipalKind) bool {
		command.Principal = &apiv1.Principal{Kind: kind}
		return forwardable(&apiv1.Principal{}, command) == nil
	})
}
