"""redis-om: models that are stored as hashes and as JSON, and queries on their fields."""

import os

from redis_om import Field, HashModel, JsonModel, Migrator, get_redis_connection

connection = get_redis_connection(url=os.environ["REDIS_URL"])


class Customer(HashModel, index=True):
    email: str = Field(index=True)
    age: int = Field(index=True, sortable=True)

    class Meta:
        database = connection


class Product(JsonModel, index=True):
    title: str = Field(index=True, full_text_search=True)
    colours: list[str] = Field(index=True)

    class Meta:
        database = connection


Migrator(conn=connection).run()
for name, age in [("ada", 36), ("bob", 17), ("eve", 52)]:
    Customer(email=f"{name}@example.com", age=age).save()
assert [it.age for it in Customer.find(Customer.age >= 18).sort_by("-age").all()] == [52, 36]
Customer.find(Customer.email == "bob@example.com").first().update(age=18)
assert Customer.find(Customer.age >= 18).count() == 3

shoes = Product(title="Running shoes", colours=["red", "blue"]).save()
Product(title="Walking shoes", colours=["black"]).save()
assert Product.find((Product.title % "shoe") & (Product.colours << ["red"])).all() == [shoes]
Product.delete(shoes.pk)
assert Product.find().count() == 1
