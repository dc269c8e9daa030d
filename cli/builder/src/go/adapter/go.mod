module euston

go 1.26
