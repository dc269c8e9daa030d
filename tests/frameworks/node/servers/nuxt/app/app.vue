<script setup>
const { query } = useRoute();
useCookie("seen").value = "yes";
const { data } = await useFetch("/api/greeting", { query });
</script>

<template>
  <p>{{ data.text }}</p>
</template>
