package main

import (
	"context"
	"errors"
	"fmt"
	"log"

	"pg-queen.internal/queen"
	"shop"
)

func main() {
	ctx := context.Background()
	pool, err := shop.Connect(ctx)
	if err != nil {
		log.Fatal(err)
	}
	verbs := map[string]func(context.Context, queen.DB, int) (string, error){"place": shop.Place, "approve": shop.Approve}
	for {
		var verb string
		var order int
		if _, err := fmt.Scanln(&verb, &order); err != nil {
			return
		}
		answer, err := verbs[verb](ctx, pool, order)
		if errors.Is(err, queen.ErrNoJob) {
			answer = "absent"
		} else if err != nil {
			log.Fatal(err)
		}
		fmt.Println(answer)
	}
}
