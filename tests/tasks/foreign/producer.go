// Prints task messages with encoding/json: go run producer.go > go.jsonl
package main

import (
	"encoding/base64"
	"encoding/json"
	"os"
	"time"
)

type Message struct {
	Task   string         `json:"task"`
	Args   []any          `json:"args"`
	Kwargs map[string]any `json:"kwargs"`
}

type Order struct {
	Price  json.Number       `json:"price"`
	Tags   []string          `json:"tags"`
	Labels map[string]string `json:"labels"`
	Counts map[int]float64   `json:"counts"`
}

func main() {
	out, photo := json.NewEncoder(os.Stdout), []byte{0xfb, 0xff, 0x00, 0x01}
	at := time.Date(2030, 1, 31, 7, 30, 0, 123000000, time.UTC)
	for _, message := range []Message{
		{Task: "ping"},
		{Task: "mail", Args: []any{"Zoë <😀>\u2028"}},
		{Task: "order", Kwargs: map[string]any{
			"order": Order{Price: "19.90", Counts: map[int]float64{7: 2}}}},
		{Task: "count", Args: []any{1e21}},
		{Task: "remind", Args: []any{at, (-90 * time.Second).Seconds(), at.Format(time.DateOnly)}},
		{Task: "upload", Args: []any{photo, base64.RawURLEncoding.EncodeToString(photo), []byte(nil)}},
		{Task: "paint", Args: []any{"red"}},
	} {
		out.Encode(message)
	}
}
