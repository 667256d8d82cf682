// Bleve measures the full-text library of that name on a sample of the texts of 'make bench-aged', for ADR 147.
// It is a module of its own, so that Parley does not depend on the library. Run it with 'go run -mod=mod .'.
package main

import (
	"errors"
	"flag"
	"fmt"
	"log"
	"os"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/blevesearch/bleve/v2"
	"github.com/blevesearch/bleve/v2/analysis/analyzer/custom"
	"github.com/blevesearch/bleve/v2/analysis/token/lowercase"
	"github.com/blevesearch/bleve/v2/analysis/token/ngram"
	"github.com/blevesearch/bleve/v2/analysis/tokenizer/single"
	"github.com/blevesearch/bleve/v2/mapping"
	"github.com/blevesearch/bleve/v2/search/query"

	"github.com/parley-chat/parley/test/internal/english"
)

func main() {
	messages := flag.Int("messages", 100_000, "size of the sample")
	flag.Parse()
	corpus, err := english.Load()
	if err != nil {
		log.Fatal(err)
	}
	texts, words := corpus.Messages(*messages), corpus.RareWords(51)
	// The standard analyzer finds only whole words. Trigrams find the candidates for a substring.
	for _, analyzer := range []string{"standard", "trigrams"} {
		log.Printf("indexing %d messages with the analyzer %q", len(texts), analyzer)
		if err := measure(analyzer, texts, words); err != nil {
			log.Fatal(err)
		}
	}
}

func measure(analyzer string, texts, words []string) error {
	dir, err := os.MkdirTemp("", "bleve")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	m, err := smallestMapping(analyzer)
	if err != nil {
		return err
	}
	index, err := bleve.New(dir, m)
	if err != nil {
		return err
	}
	defer index.Close()

	began := processorTime()
	batch := index.NewBatch() // a single batch is the best case: it leaves nothing to merge
	for i, text := range texts {
		if err := batch.Index(strconv.Itoa(i), map[string]string{"body": text}); err != nil {
			return err
		}
	}
	if err := index.Batch(batch); err != nil {
		return err
	}
	perMessage := (processorTime() - began) / time.Duration(len(texts))
	size := index.StatsMap()["index"].(map[string]any)["CurOnDiskBytes"].(uint64)
	took, hits, err := medianSearch(index, words)
	if err != nil {
		return err
	}
	fmt.Printf("%s: index ÷ texts %.2f, processor time per message %v, rare word %v (%d hits in all)\n",
		analyzer, float64(size)/float64(len(strings.Join(texts, ""))), perMessage, took, hits)
	return nil
}

// smallestMapping stores neither the texts, nor the positions or frequencies of terms.
func smallestMapping(analyzer string) (mapping.IndexMapping, error) {
	m := bleve.NewIndexMapping()
	m.DefaultField = "body"
	m.DefaultMapping.AddFieldMappingsAt("body",
		&mapping.FieldMapping{Type: "text", Analyzer: analyzer, Index: true, SkipFreqNorm: true})
	return m, errors.Join(
		m.AddCustomTokenFilter("three", map[string]any{"type": ngram.Name, "min": 3.0, "max": 3.0}),
		m.AddCustomAnalyzer("trigrams", map[string]any{
			"type": custom.Name, "tokenizer": single.Name, "token_filters": []string{lowercase.Name, "three"},
		}),
	)
}

func medianSearch(index bleve.Index, words []string) (took time.Duration, hits uint64, err error) {
	var times []time.Duration
	for _, word := range words {
		q := bleve.NewMatchQuery(word)
		q.SetOperator(query.MatchQueryOperatorAnd)
		result, err := index.Search(bleve.NewSearchRequest(q))
		if err != nil {
			return 0, 0, err
		}
		times = append(times, result.Took)
		hits += result.Total
	}
	slices.Sort(times)
	return times[len(times)/2], hits, nil
}

func processorTime() time.Duration {
	var usage syscall.Rusage
	_ = syscall.Getrusage(syscall.RUSAGE_SELF, &usage) // it fails only for invalid arguments
	return time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
}
