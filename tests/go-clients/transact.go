package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"os"
	"strings"

	"github.com/twmb/franz-go/pkg/kgo"
)

// franzTransact runs a transactional producer's command for each input line, and answers with "ok" or the error.
// The commands are begin, send VALUE, flush, abort and commit.
func franzTransact(s settings, topic string) {
	client := must(kgo.NewClient(
		kgo.SeedBrokers(strings.Split(s["bootstrap.servers"], ",")...),
		kgo.TransactionalID(s["transactional.id"]),
		kgo.DefaultProduceTopic(topic),
	))
	defer client.Close()

	ctx := context.Background()
	failures := make(chan error, 100)
	flush := func() error {
		err := client.Flush(ctx)
		for len(failures) > 0 {
			err = errors.Join(err, <-failures)
		}
		return err
	}

	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		var err error
		switch command, value, _ := strings.Cut(lines.Text(), " "); command {
		case "begin":
			err = client.BeginTransaction()
		case "send":
			client.Produce(ctx, kgo.StringRecord(value), func(_ *kgo.Record, err error) { failures <- err })
		case "flush":
			err = flush()
		case "abort":
			err = errors.Join(client.AbortBufferedRecords(ctx), client.EndTransaction(ctx, kgo.TryAbort))
			_ = flush() // Aborted records fail.
		case "commit":
			if err = flush(); err == nil {
				err = client.EndTransaction(ctx, kgo.TryCommit)
			}
		}

		if err == nil {
			fmt.Println("ok")
		} else {
			fmt.Printf("%q\n", err.Error())
		}
	}
}
