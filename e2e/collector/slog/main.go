// Command slog logs a refund for each line of its input, through OpenTelemetry's log bridge.
package main

import (
	"bufio"
	"context"
	"errors"
	"log"
	"os"

	"go.opentelemetry.io/contrib/bridges/otelslog"
	"go.opentelemetry.io/otel/exporters/otlp/otlplog/otlploghttp"
	sdklog "go.opentelemetry.io/otel/sdk/log"
)

func main() {
	ctx := context.Background()
	exporter, err := otlploghttp.New(ctx)
	if err != nil {
		log.Fatal(err)
	}
	provider := sdklog.NewLoggerProvider(sdklog.WithProcessor(sdklog.NewSimpleProcessor(exporter)))
	audit := otelslog.NewLogger("audit", otelslog.WithLoggerProvider(provider))

	orders := bufio.NewScanner(os.Stdin)
	for orders.Scan() {
		order := orders.Text()
		audit.Info("refund issued", "actor", "clerk-4", "action", "refund", "subject", order)
	}
	if err := errors.Join(orders.Err(), provider.Shutdown(ctx)); err != nil {
		log.Fatal(err)
	}
}
