package webhook

import (
	"encoding/json"
	"strings"
	"testing"
	"unicode/utf16"

	"google.golang.org/protobuf/types/known/timestamppb"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

func chatOf(t *testing.T, eventType string, data *apiv1.WebhookEventData) (message chatMessage) {
	t.Helper()
	body, err := encodeChat(&apiv1.WebhookEvent{Type: eventType, Data: data})
	if err != nil || json.Unmarshal(body, &message) != nil {
		t.Fatalf("%v: %s", err, body)
	}
	return message
}

func TestUsersTextStaysInsideOneCodeSpan(t *testing.T) {
	for text, want := range map[string]string{
		"` @channel `":                 "' @channel '",
		"a\r\n\n# @all\u2028b\u202e":   "a   # @all b ",
		"<!here> <https://a.test|pay>": "‹!here› ‹https://a.test|pay›",
		"[a](https://a.test) *b* & é":  "[a](https://a.test) *b* & é",
	} {
		got := chatOf(t, "node.drained", &apiv1.WebhookEventData{Node: &apiv1.WebhookNode{Name: "n1", Message: text}})
		plain := chatText{Type: "plain_text", Text: "Node drained: n1; " + want}
		if got.Text != "Node drained: `n1; "+want+"`" || got.Blocks[0].Text != plain {
			t.Errorf("%q became %+v", text, got)
		}
	}
}

func TestALongChatMessageFitsSlackAndKeepsTheRemedy(t *testing.T) {
	long := strings.Repeat("🙂", 4000)
	job := &apiv1.WebhookJob{Id: 7, Name: long, Message: "run muster release 7", NodeList: long}
	text := chatOf(t, "job.needs_intervention", &apiv1.WebhookEventData{Job: job}).Blocks[0].Text.Text
	isComplete := strings.HasPrefix(text, "Job 7 needs intervention: ") && strings.Contains(text, job.Message)
	if len(utf16.Encode([]rune(text))) > 3000 || !isComplete {
		t.Error(text)
	}
}

func TestAChatLineGivesTheCauseAndSumsUpRestarts(t *testing.T) {
	at := func(seconds int64) *timestamppb.Timestamp { return &timestamppb.Timestamp{Seconds: seconds - 40} }
	once := &apiv1.Interruptions{Count: 1, FirstTime: at(0), LastTime: at(0)}
	loop := &apiv1.Interruptions{Count: 7, FirstTime: at(0), LastTime: at(23)}
	for _, c := range []struct {
		eventType string
		job       *apiv1.WebhookJob
		want      string
	}{
		{"job.restarted", &apiv1.WebhookJob{FailureClass: "user_code", CauseMessage: "<b> exited", Interruptions: once},
			"was interrupted: `llm of ann; user code: ‹b› exited`"},
		{"job.restarted", &apiv1.WebhookJob{FailureClass: "hardware", CauseMessage: "n2 died", Message: "held: n2 died", Interruptions: loop},
			"keeps being interrupted: `llm of ann; hardware; held: n2 died; 7 restarts in 23s`"},
		{"job.restarted", &apiv1.WebhookJob{FailureClass: "preemption", Interruptions: loop},
			"was interrupted: `llm of ann; preemption; 7 restarts in 23s`"},
		{"job.recovered", &apiv1.WebhookJob{Message: "it trains again", Interruptions: once},
			"has recovered: `llm of ann; it trains again; interrupted 40s ago`"},
		{"job.ended_early", &apiv1.WebhookJob{State: "TIMEOUT", FailureClass: "time_limit"}, "ended early: `llm of ann; TIMEOUT; time limit`"},
	} {
		c.job.Id, c.job.Name, c.job.User = 5, "llm", "ann"
		if got := chatOf(t, c.eventType, &apiv1.WebhookEventData{Job: c.job}).Text; got != "Job 5 "+c.want {
			t.Errorf("got %s", got)
		}
	}
	item := &apiv1.AttentionItem{Message: "1 node drained", Examples: []*apiv1.AttentionExample{{Name: "n1", Message: "`<!here>"}}}
	got := chatOf(t, "cluster.needs_attention", &apiv1.WebhookEventData{Attention: item}).Text
	if got != "The cluster needs attention: `1 node drained; n1: '‹!here›`" {
		t.Errorf("got %s", got)
	}
}
