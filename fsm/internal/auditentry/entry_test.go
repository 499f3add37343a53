package auditentry

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"unicode/utf8"

	"google.golang.org/protobuf/proto"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

func TestSecretsAreLeftOut(t *testing.T) {
	const secret = "hunter2"
	for action, request := range map[string]proto.Message{
		"change_webhook":    &apiv1.AddWebhookRequest{Webhook: &apiv1.Webhook{Name: "chat", Url: "https://example.org/" + secret, Secret: secret}},
		"change_tokens":     &apiv1.CreateTokenRequest{Name: "ci", SecretSha256: []byte(secret)},
		"change_join_token": &apiv1.CreateJoinTokenRequest{SecretSha256: []byte(secret)},
		"import_ca_key":     &apiv1.ImportCaKeyRequest{KeyPem: []byte(secret)},
		"change_backups":    &apiv1.BackupDestination{S3Endpoint: "https://ann:" + secret + "@example.org/b?signature=" + secret},
		"future_jobs":       &apiv1.JobSubmission{Script: []byte(secret), Environment: []byte(secret), Spec: &apiv1.JobSpec{Args: []string{secret}}},
		"update_jobs":       &apiv1.UpdateJobRequest{Change: &apiv1.UpdateJobRequest_Role{Role: &apiv1.RoleChange{Args: []string{secret}}}},
		"future_roles": &apiv1.JobRole{
			Args: []string{secret}, NextArgs: []string{secret}, Probe: &apiv1.Probe{Kind: &apiv1.Probe_Command{Command: secret}},
		},
	} {
		entry := fmt.Sprint(Of(action, request))
		if strings.Contains(entry, secret) || strings.Contains(entry, strings.Trim(fmt.Sprint([]byte(secret)), "[]")) {
			t.Errorf("%s: %s", action, entry)
		}
	}
}

func TestSubjectsHaveAKindAndAName(t *testing.T) {
	for _, test := range []struct {
		action  string
		request proto.Message
		want    string
	}{
		{"change_webhook", &logv1.ChangeWebhook{Change: &logv1.ChangeWebhook_Remove{Remove: "chat"}}, "webhook/chat"},
		{"change_tokens", &apiv1.CreateTokenRequest{Name: "ci"}, "token/ci"},
		{"change_reservation", &apiv1.ChangeReservationRequest{Change: &apiv1.ChangeReservationRequest_Create{Create: &apiv1.Reservation{Name: "r"}}}, "reservation/r"},
		{"change_accounts", &apiv1.ChangeAccountsRequest{Qos: []*apiv1.Qos{{Name: "gold"}}, Remove: []string{"user/ann"}}, "qos/gold user/ann"},
		{"change_certificates", &apiv1.RenewCertificatesRequest{Names: []string{"n1"}}, "host/n1"},
		{"cancel_jobs", &logv1.CancelJobs{JobIds: []uint32{3, 3}, Elements: []*apiv1.ArrayElements{{JobId: 5, Indexes: "1"}}}, "job/3 job/5"},
	} {
		if got := strings.Join(Of(test.action, test.request).Subjects, " "); got != test.want {
			t.Errorf("%s: got %q, want %q", test.action, got, test.want)
		}
	}
}

func TestAnEntryIsBounded(t *testing.T) {
	request := &apiv1.UpdateNodesRequest{}
	for i := range 5000 {
		request.Names = append(request.Names, fmt.Sprint(i, strings.Repeat("ü", 1000)))
	}
	entry := Of("update_nodes", request)
	if len(entry.Subjects) != MaxSubjects || entry.OmittedSubjects != 5000-MaxSubjects {
		t.Errorf("%d subjects, and %d omitted", len(entry.Subjects), entry.OmittedSubjects)
	}
	if len(entry.Message) > MaxMessageBytes || !utf8.ValidString(entry.Message) {
		t.Errorf("the message has %d bytes: %q", len(entry.Message), entry.Message)
	}
	if subject := entry.Subjects[0]; len(subject) > maxSubjectBytes || !utf8.ValidString(subject) {
		t.Errorf("a subject has %d bytes: %q", len(subject), subject)
	}
}

func TestAConfigurationIsDescribedByItsDifferences(t *testing.T) {
	before := &apiv1.Configuration{Partitions: []*apiv1.Partition{{Name: "same"}, {Name: "gpu"}, {Name: "old"}}}
	after := &apiv1.Configuration{
		Partitions: []*apiv1.Partition{{Name: "same"}, {Name: "gpu", MaxTimeS: 60}},
		Settings:   &apiv1.Settings{Licenses: []*apiv1.License{{Name: "matlab", Count: 2}}},
	}
	entry := OfConfigure(before, &logv1.Configure{Configuration: after})
	if want := []string{"setting/licenses", "partition/gpu", "partition/old"}; !slices.Equal(entry.Subjects, want) {
		t.Errorf("the subjects are %q, want %q", entry.Subjects, want)
	}
	if want := `licenses=[{name="matlab" count=2}] partition={name="gpu" max_time_s=60} remove_partition="old"`; entry.Message != want {
		t.Errorf("the message is %s, want %s", entry.Message, want)
	}
}
