FROM golang:1.26 AS build
WORKDIR /src
COPY . .
RUN CGO_ENABLED=0 go build -o /shop .

FROM alpine
WORKDIR /app
COPY --from=build /shop .
COPY web web
ENV CURRENCY=EUR
EXPOSE 8080
HEALTHCHECK CMD wget -qO- localhost:8080
CMD ["./shop", "-closes=18"]
