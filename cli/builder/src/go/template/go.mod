module example.com/project-name

go 1.26.0
