from typing import Annotated

from fastapi import Depends, FastAPI, HTTPException
from pydantic import BaseModel, PositiveInt


class Item(BaseModel):
    name: str
    count: PositiveInt = 1


app = FastAPI()
items: dict[int, Item] = {}


def find(number: int) -> Item:
    if number not in items:
        raise HTTPException(404, "no such item")
    return items[number]


@app.put("/items/{number}", status_code=201)
async def write(number: int, item: Item) -> Item:
    items[number] = item
    return item


@app.get("/items/{number}")
def read(item: Annotated[Item, Depends(find)]) -> Item:
    return item
