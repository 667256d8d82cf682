package fsm

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"golang.org/x/text/unicode/norm"

	"github.com/parley-chat/parley/api/parley"
)

// BenchmarkSearch searches indexed messages of 3 to 20 words in several scripts, with queries that find nothing.
// The vocabulary is tiny, so some of the queries have to scan.
func BenchmarkSearch(b *testing.B) {
	const french = "La base de données répond à nouveau après le déploiement, Priya vérifie pourquoi le disque 3 est déjà plein"
	for _, language := range []struct{ name, words string }{
		{"English", "The database answers again after deploy of orders-api on web-17.example.org, Priya checks why disk 3 is full"},
		{"French", french},
		{"decomposed", norm.NFD.String(french)},
		{"Russian", "База данных снова отвечает после выкладки на web-17, Прия проверяет, почему третий диск опять заполнен"},
		{"Japanese", "デプロイの 後で データベースが 再び 応答して います。 プリヤが ディスク３が 満杯の 理由を 確認中です"},
		{"Hindi", "तैनाती के बाद डेटाबेस फिर से जवाब दे रहा है, प्रिया जाँच रही है कि डिस्क 3 क्यों भरी है"},
	} {
		b.Run(language.name, func(b *testing.B) { benchmarkSearch(b, strings.Fields(language.words)) })
	}
}

func benchmarkSearch(b *testing.B, words []string) {
	const rooms, messages, perEntry = 200, 1 << 18, 4096
	w := newWorld(b, 1)
	user := w.name(0)
	for i := range rooms {
		w.batch.Add(parley.Request{Command: parley.CreateRoom{Name: fmt.Sprint("#r", i), By: user}})
	}
	for range messages / perEntry {
		for range perEntry {
			body := make([]string, 3+w.rng.IntN(18))
			for i := range body {
				body[i] = words[w.rng.IntN(len(words))]
			}
			room := fmt.Sprint("#r", w.rng.IntN(rooms))
			w.batch.Add(parley.Request{Command: parley.Send{From: user, To: room, Body: strings.Join(body, " ")}})
		}
		w.apply(w.encode())
		w.checkpoint()
	}
	stopBackground(w.f)
	w.f.updateSearchIndex(func() bool { return true })
	// No text has this word, although its letters are as common as they can be.
	absent := words[1] + words[0]
	var common []string // the beginnings of words, which many messages have
	for i := range maxWords - 1 {
		common = append(common, string([]rune(words[i%3])[:1]))
	}
	for _, query := range []struct {
		name string
		parley.Search
	}{
		{"words", parley.Search{Words: []string{"db-2", "timeout"}}},
		{"many words", parley.Search{Words: append(common, absent)}},
		{"phrase", parley.Search{Words: []string{words[0] + " " + absent}}},
		{"sender and word", parley.Search{From: user, Words: []string{absent}}},
		{"part of a sender", parley.Search{From: user[:len(user)-1]}},
	} {
		query.By = user
		b.Run(query.name, func(b *testing.B) {
			for b.Loop() {
				if r := w.f.search(query.Search, time.Hour); r.Err() != nil || len(r.Messages) > 0 {
					b.Fatalf("found %d messages: %v", len(r.Messages), r.Err())
				}
			}
			b.ReportMetric(float64(b.Elapsed())/float64(b.N)/messages, "ns/message")
		})
	}
}
