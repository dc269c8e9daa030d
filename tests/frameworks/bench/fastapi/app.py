"""The application that the benchmark runs in Euston and under uvicorn."""

from fastapi import FastAPI
from pydantic import BaseModel

app = FastAPI()


class Item(BaseModel):
    id: int
    name: str


@app.get("/items/{id}")
async def item(id: int, name: str) -> Item:
    return Item(id=id, name=name)
